package standby

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/roles/rolespb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/gateway/auth"
	"braid/pd/pdpb"
)

// need is what a call needs of a standby.
type need int

const (
	needsPromotion need = iota // the default, so that a new method of etcd is refused
	needsData
	needsUsers     // the call is authorized by the standby's users, and neither reads nor writes keys
	needsNoRefusal // the same for a report, which may also say why the source has never responded
	needsNothing
)

var (
	adminServices  = []string{"/etcdserverpb.Cluster/", "/braid.admin.v1."}
	reportServices = []string{"/braid.doctor.v1.", "/status/"}
	// The standby's own service explains a refusal. Its promotions check the users themselves.
	openServices = []string{"/braid.standby.v1.", "/grpc."}
)

func needOf(method string, req any) need {
	if r, ok := req.(*http.Request); ok && r.URL.Path == usage.PagePath {
		return needsData
	}
	switch method {
	case pb.KV_Range_FullMethodName:
		if r, ok := req.(*pb.RangeRequest); ok && r.Serializable {
			return needsData
		}
	case pb.KV_Txn_FullMethodName:
		if r, ok := req.(*pb.TxnRequest); ok && serializable(r) {
			return needsData
		}
	case pb.Watch_Watch_FullMethodName, pb.Lease_LeaseLeases_FullMethodName, pb.Maintenance_Snapshot_FullMethodName,
		pb.Maintenance_Hash_FullMethodName, pb.Maintenance_HashKV_FullMethodName, backuppb.Backup_Export_FullMethodName,
		usagepb.Usage_Measure_FullMethodName, limitpb.Limits_List_FullMethodName, limitpb.Limits_Measure_FullMethodName:
		return needsData
	case pb.Maintenance_Status_FullMethodName, pb.Maintenance_Alarm_FullMethodName, pb.Maintenance_Defragment_FullMethodName,
		pb.Maintenance_MoveLeader_FullMethodName, rolespb.Roles_List_FullMethodName,
		pb.Auth_UserGet_FullMethodName, pb.Auth_UserList_FullMethodName, pb.Auth_RoleGet_FullMethodName, pb.Auth_RoleList_FullMethodName:
		return needsUsers
	case pb.Auth_Authenticate_FullMethodName, pb.Auth_AuthStatus_FullMethodName:
		return needsNothing
	case adminpb.Admin_Convert_FullMethodName:
	default:
		switch has := func(service string) bool { return strings.HasPrefix(method, service) }; {
		case slices.ContainsFunc(adminServices, has):
			return needsUsers
		case slices.ContainsFunc(reportServices, has):
			return needsNoRefusal
		case slices.ContainsFunc(openServices, has):
			return needsNothing
		}
	}
	return needsPromotion
}

// serializable reports whether a transaction has operations, and all are serializable reads.
func serializable(r *pb.TxnRequest) bool {
	ops := slices.Concat(r.Success, r.Failure)
	return len(ops) > 0 && !slices.ContainsFunc(ops, func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() })
}

// heldMax bounds the requests that wait for a cut-over on one node.
const heldMax = 16 << 10

// renewalWait is how long a keep-alive stream waits for a promotion, also after an abort. Patroni gives up its primary
// after any error of a renewal, but repeats one that timed out or whose connection was closed by the switch back.
const renewalWait = time.Minute

const (
	whyStandby = "braid: this cluster is a standby, and serves only serializable reads and watches until it is promoted"
	whyLoading = "braid: this standby has not loaded its source's data"
	whyUsers   = `braid: this standby has not got its source's current users, so it refuses all clients; see "braid standby status"`
	whyWaited  = "braid: this standby is not promoted yet"
)

// refusal is Unavailable for a call that may have been caught in a cut-over, so that clients repeat what is safe to
// repeat. It is for streams too: after any other code, clientv3 closes its watches for good.
func refusal(why string, req any) error {
	if why == whyWaited || req == nil {
		return status.Error(codes.Unavailable, why)
	}
	return status.Error(codes.FailedPrecondition, why)
}

// Admit implements gateway.Guard. The local settings suffice, because a promotion is final (H4). During a cut-over,
// requests wait: the clients arrive just before the promotion.
func (s *Service) Admit(ctx context.Context, method string, req any) error {
	if s.writable.Load() {
		return nil
	}
	need := needOf(method, req)
	keyless := need == needsUsers || need == needsNoRefusal
	switch starting := s.cfg.Cluster.Directory() == nil; {
	case need == needsNothing, starting && keyless: // any node may be asked why it does not start
		return nil
	case starting:
		return refusal(whyLoading, req)
	}
	renewal, timeout := method == pb.Lease_LeaseKeepAlive_FullMethodName, s.cfg.RequestTimeout
	if renewal {
		timeout = renewalWait
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if need != needsPromotion {
		select {
		case <-s.firstPoll: // the users may have changed while this member was down
		case <-ctx.Done():
			return refusal(whyUsers, nil)
		}
	}
	defer s.held.Add(-1)
	why := whyStandby
	for mayWait := s.held.Add(1) <= heldMax; ; {
		v, err := s.store.local()
		switch {
		case err != nil:
			return status.Error(codes.Internal, err.Error())
		case v.state.Writable(), need == needsNoRefusal && s.polled.Load().unknown(v):
			return nil
		case !renewal && !keyless && !v.state.Complete():
			return refusal(whyLoading, req)
		case need != needsPromotion && s.refuses(v):
			return refusal(s.whyOutdated(v), req)
		case keyless, need == needsData && v.state.Phase != standbypb.Phase_FORCING:
			return nil
		case !renewal && v.state.Phase != standbypb.Phase_CUTOVER && v.state.Phase != standbypb.Phase_FORCING:
			return refusal(why, req)
		case !mayWait || s.cfg.Settings.WaitSettings(ctx, v.fence+1) != nil:
			return refusal(whyWaited, req)
		}
		why = whyWaited
	}
}

// whyOutdated is whyUsers with the cause. Anybody may read it, so it names nothing of the source.
func (s *Service) whyOutdated(v view) string {
	return whyUsers + " (" + s.polled.Load().cause(v) + ")"
}

// CheckServing implements gateway.ServingChecker.
func (s *Service) CheckServing() error {
	if s.writable.Load() {
		return nil
	}
	v, err := s.store.local()
	switch {
	case err != nil:
		return status.Error(codes.Internal, err.Error())
	case v.state.Writable():
		return nil
	case !v.state.Complete():
		return refusal(whyLoading, nil)
	case s.refuses(v):
		return refusal(s.whyOutdated(v), nil)
	}
	return nil
}

// Watches implements gateway.Guard.
func (s *Service) Watches() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watches
}

// Writable reports whether the node knows that clients may write.
func (s *Service) Writable() bool { return s.writable.Load() }

// access is what decides whether a stream is admitted. When it changes, clients must open their streams again.
type access struct {
	users auth.State // zero while authentication is off
	// A watcher that waits for a revision which the standby never got would skip it silently (H7).
	forced bool
}

// endOutdatedStreams is called whenever the settings or the last poll have changed.
func (s *Service) endOutdatedStreams() {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.store.local()
	if err != nil || v.state == nil || s.writable.Load() {
		return // DirectoryChanged logs the error
	}
	now, why := access{forced: v.state.Forced}, whyUsers
	if users := auth.StateOf(v.settings); users.Enabled {
		now.users = users
	}
	if now.forced {
		why = whyWaited
	}
	if now != s.access || !v.state.Writable() && s.refuses(v) {
		s.endWatches(refusal(why, nil))
		s.watches, s.endWatches = context.WithCancelCause(context.Background())
	}
	s.access = now
}

// DirectoryChanged must be called for each new directory, before later entries are applied. It does not block.
func (s *Service) DirectoryChanged() {
	if s.writable.Load() || s.cfg.Cluster.Directory() == nil {
		return
	}
	v, err := s.store.local()
	if err != nil {
		s.cfg.Logger.Error("refusing clients", zap.Error(err))
		return
	}
	if s.endOutdatedStreams(); !v.state.Writable() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writable.Store(true)
	for _, lead := range s.leads {
		lead()
	}
	clear(s.leads)
}

// WhenWritable runs lead, which starts a term's lease timers, now or at the promotion. Every lease then has its full
// TTL. Nil means that the term has ended.
func (s *Service) WhenWritable(region pdpb.RegionID, lead func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case lead == nil:
		delete(s.leads, region)
	case s.writable.Load():
		lead()
	default:
		s.leads[region] = lead
	}
}
