package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

const (
	joinRetryInterval = 200 * time.Millisecond
	// cofounderTimeout is short because founders that start together wait for each other until it expires.
	cofounderTimeout = time.Second
	// warnInterval is that of a node's other reminders while it starts.
	warnInterval = 10 * time.Second

	foundersAdvice = "founders need the same cluster flags; " + admission.JoinAdvice
	restoredAdvice = "keep this directory, which holds the restored data; restore every founder with the same --initial-cluster and --initial-cluster-token"
)

// errClaimPending means that the cluster expects this node but could not order its claim, as without a quorum.
var errClaimPending = errors.New("failed to claim the member ID")

// applicant describes this node. claim is that of an interrupted attempt, or zero.
func (s *Startup) applicant(claim uint64) *admission.Applicant {
	if claim == 0 {
		claim = max(rand.Uint64(), 1)
	}
	return &admission.Applicant{
		Name: s.Flags.Name, Mode: s.Mode.String(), Terms: s.terms(s.Mode.String()), Listed: s.listed(),
		LearnersMax: s.Flags.MaxLearners(), Claim: claim,
	}
}

// join obtains an identity from the running cluster at some peer URLs (N4). Nothing is written, locally or in the
// cluster, until the flags match the cluster's members.
func (s *Startup) join(ctx context.Context, applicant *admission.Applicant, urls []string) (datadir.Identity, error) {
	var unresolved error // the last failed lookup of an attempt
	applicant.SameURLs = func(a, b []string) bool {
		same, err := config.SameURLs(a, b)
		unresolved = cmp.Or(err, unresolved)
		return same
	}
	patience := newJoinPatience(s.Patience)
	for began := time.Now(); ; {
		unresolved = nil
		id, err := s.joinOnce(ctx, applicant, urls)
		pause := joinRetryInterval
		switch {
		case err == nil:
			return id, nil
		case errors.Is(err, errClaimPending):
			s.Flags.Log().Warn("waiting for the cluster to accept this member", zap.Duration("waited", time.Since(began)), zap.Error(err))
			pause = idleInterval
			patience.claimPending()
		case unresolved != nil:
			if !patience.waitsForName() {
				return id, fmt.Errorf("%w (%w)", err, unresolved)
			}
			s.warnUnresolved(unresolved)
			pause = idleInterval
		case !patience.retries():
			return id, err
		}
		if err := task.Sleep(ctx, pause); err != nil {
			return id, err
		}
	}
}

// joinOnce tries each peer. If all fail, it reports the attempt that got furthest.
func (s *Startup) joinOnce(ctx context.Context, applicant *admission.Applicant, urls []string) (datadir.Identity, error) {
	var failure error
	unreachable := errors.New("--initial-cluster lists no other member")
	for r := range describe(ctx, s.Dial, urls) {
		if r.err != nil {
			unreachable = fmt.Errorf("%s: %w", r.url, r.err)
			if errors.Is(r.err, transport.ErrOldRelease) {
				unreachable = fmt.Errorf("%s is not a peer URL, or its member runs an older release", r.url)
			}
			continue
		}
		if admission.IsOldRelease(r.description) {
			failure = cmp.Or(failure, admission.OldReleaseError("the member at "+r.url))
			continue
		}
		id, err := s.adoptMode(*applicant, r).Identify(r.description)
		if err == nil && id.Claim != 0 {
			id, err = s.claim(ctx, r.url, id)
		}
		if err == nil {
			return id, nil
		}
		if !errors.Is(failure, errClaimPending) {
			failure = err
		}
	}
	if failure == nil && s.Flags.Join.Enabled() {
		failure = fmt.Errorf("member %s was added, but this node reaches no member at its peer URL (%w); start it again when it can", applicant.Member, unreachable)
	}
	if failure == nil {
		failure = fmt.Errorf("cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs (%w); --initial-cluster-state is existing, and %s holds no data of this member",
			unreachable, s.Flags.DataDir)
	}
	return datadir.Identity{}, failure
}

// checkCofounder does not found a cluster of two with a member of another cluster, as when a second member is
// started without --initial-cluster-state=existing. It writes nothing, so that the corrected flags can use the same
// directory. If the other member does not respond yet, Agent.FoundingObstacle holds this one back.
//
// It refuses if that cluster has one of the listed URLs. Otherwise DNS may be wrong, so it waits.
func (s *Startup) checkCofounder(ctx context.Context) error {
	if len(s.listed()) != 2 || s.Restored != nil {
		return nil
	}
	warn := rate.Sometimes{Interval: warnInterval}
	for {
		r := s.foreignCofounder(ctx)
		if r == nil {
			return ctx.Err()
		}
		mismatch := fmt.Errorf("cluster ID mismatch: the flags describe the new cluster %x, but %s belongs to cluster %x; %s",
			s.Flags.ClusterID(), r.url, r.description.GetClusterId(), admission.JoinAdvice)
		other, err := admission.Described(r.description)
		if err != nil || s.listsAny(admission.Members(&other)) {
			return errors.Join(mismatch, err)
		}
		warn.Do(func() {
			s.Flags.Log().Error("peer URL leads to another node; retrying until DNS or the URL is corrected", zap.Error(mismatch))
		})
		if err := task.Sleep(ctx, idleInterval); err != nil {
			return err
		}
	}
}

// foreignCofounder returns the response of a listed peer that belongs to another cluster, or nil.
func (s *Startup) foreignCofounder(ctx context.Context) *peerDescription {
	ctx, cancel := context.WithTimeout(ctx, cofounderTimeout)
	defer cancel()
	for r := range describe(ctx, s.Dial, s.listedPeers()) {
		if r.err == nil && r.description.GetClusterId() != s.Flags.ClusterID() {
			return &r
		}
	}
	return nil
}

// listsAny reports whether --initial-cluster has a peer URL of one of the members.
func (s *Startup) listsAny(members []pdpb.Member) bool {
	listed := s.Flags.InitialCluster.URLs()
	return slices.ContainsFunc(members, func(m pdpb.Member) bool {
		return slices.ContainsFunc(m.PeerURLs, func(url string) bool { return slices.Contains(listed, url) })
	})
}

// claim binds the member id to this directory. The number is synced first, so a crash can repeat the claim.
func (s *Startup) claim(ctx context.Context, url string, id datadir.Identity) (datadir.Identity, error) {
	if err := datadir.WriteIdentity(s.Flags.DataDir, id); err != nil {
		return id, err
	}
	response, err := request(ctx, s.Dial, url, &admissionpb.Request{Claim: &admissionpb.Claim{ClusterId: id.ClusterID, MemberId: uint64(id.StoreID), Number: id.Claim}})
	switch refusal := pdpb.Refusal(response.GetClaimRefusal()); {
	case err != nil:
		return id, fmt.Errorf("%w through %s: %w", errClaimPending, url, err)
	case refusal == pdpb.RefusedClaimed:
		return id, &admission.LostDataError{Member: id.StoreID}
	case refusal != 0:
		return id, fmt.Errorf("failed to join as member %s: %w", id.StoreID, refusal)
	}
	cluster, err := admission.Described(response.Description)
	id.Joining = false
	return admission.LearnTable(id, cluster.Table), err
}

type peerDescription struct {
	url         string
	description *admissionpb.Description
	dialBack    *admissionpb.DialBackResult
	nonce       uint64
	err         error
}

// listedPeers returns the URLs of the other members of --initial-cluster.
func (s *Startup) listedPeers() (urls []string) {
	for _, m := range s.listed() {
		if m.Name != s.Flags.Name {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}

// otherPeerURLs returns the peer URLs of the other members that a data directory lists.
func otherPeerURLs(id *datadir.Identity) (urls []string) {
	for _, m := range admission.Members(id) {
		if m.ID != id.StoreID {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}

func describe(ctx context.Context, dial transport.Config, urls []string) iter.Seq[peerDescription] {
	return requestAll(ctx, dial, urls, &admissionpb.Request{})
}

// requestAll asks all URLs at once, so that one that hangs delays nothing, and yields their responses as they arrive.
func requestAll(ctx context.Context, dial transport.Config, urls []string, req *admissionpb.Request) iter.Seq[peerDescription] {
	return func(yield func(peerDescription) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		results := make(chan peerDescription, len(urls))
		for _, url := range urls {
			wg.Go(func() {
				response, err := request(ctx, dial, url, req)
				results <- peerDescription{url, response.GetDescription(), response.GetDialBack(), response.GetNonce(), err}
			})
		}
		for range urls {
			if !yield(<-results) {
				return
			}
		}
	}
}

func request(ctx context.Context, dial transport.Config, url string, request *admissionpb.Request) (*admissionpb.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return roundTrip(request, func(data []byte) ([]byte, error) { return transport.Introduce(ctx, dial, url, data) })
}
