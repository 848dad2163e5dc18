package limit

import (
	"context"
	"errors"
	"strconv"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
	"braid/leasesvc"
	"braid/router"
)

// QuotaExceeded begins the message of a refusal by a quota.
const QuotaExceeded = "braid: prefix quota exceeded"

const (
	// growthMax is what a put may add under a full prefix. Marking a Kubernetes object for deletion takes about 100 bytes.
	growthMax = 1 << 10
	// shortTTL, in seconds, is the longest lease with which a full prefix accepts a new key. It is the default of
	// clientv3's sessions. Locks and registrations stay within it, and records such as Kubernetes events do not.
	shortTTL = 60
	// allowanceMin lets a prefix with a tiny quota mark about ten thousand objects for deletion at a time.
	allowanceMin = 1 << 20
)

// allowed reports whether a full prefix is still within its allowance, which is what small puts may add to its base.
func (r *rule) allowed(name string) bool {
	return r.Usage.Full[name]-r.Usage.Base[name] < allowanceOf(r.Values.Size)
}

func allowanceOf(quota int64) int64 { return max(quota, allowanceMin) }

func (e *enforcer) Check(ctx context.Context, req proto.Message) error {
	s, permitted := e.current(), false
	if !s.anyFull {
		return nil
	}
	return gateway.EachWrite(req, func(put *pb.PutRequest, _ *pb.DeleteRangeRequest) error {
		m := s.match(put.GetKey()).size
		if m.rule == nil || len(m.Usage.GetFull()) == 0 {
			return nil
		}
		name := strconv.Quote(string(m.prefix))
		live := m.Usage.Full[name]
		if live < m.Values.Size {
			return nil
		}
		if !permitted { // a refusal tells of the prefix and the key
			if err := e.cfg.Permit(ctx); err != nil {
				return err
			}
			permitted = true
		}
		if fits, err := e.fitsFull(router.WithPermit(ctx, nil), put, m.allowed(name)); fits || err != nil {
			return err
		}
		m.quotaRefusals.Add(1)
		e.mu.Lock()
		e.activity.quotaRefused(m.prefix)
		e.mu.Unlock()
		return status.Errorf(codes.ResourceExhausted, "%s: %q holds %s of %s", QuotaExceeded, m.prefix, humanize.IBytes(uint64(live)), humanize.IBytes(uint64(m.Values.Size)))
	})
}

// fitsFull reports whether a full prefix accepts a put.
func (e *enforcer) fitsFull(ctx context.Context, put *pb.PutRequest, allowed bool) (bool, error) {
	growth := 0
	if allowed {
		growth = growthMax
	}
	got, err := e.cfg.Range(ctx, &pb.RangeRequest{Key: put.Key, KeysOnly: len(put.Value) <= growth})
	if err != nil {
		return false, err
	}
	if len(got.Kvs) > 0 {
		return len(put.Value) <= len(got.Kvs[0].Value)+growth, nil
	}
	if put.Lease == 0 || len(put.Key)+len(put.Value) > growth {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, e.cfg.RequestTimeout)
	defer cancel()
	lease, _, err := e.cfg.TimeToLive(ctx, put.Lease, false)
	if errors.Is(err, leasesvc.ErrNotFound) {
		return true, nil // the put fails with etcd's error, on which its client gets a new lease
	}
	return err == nil && lease.TTL <= shortTTL, err
}
