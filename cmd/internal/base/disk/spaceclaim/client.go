package spaceclaim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

const (
	callTimeout = time.Second
	retryAfter  = 50 * time.Millisecond
)

// Alarms are the cluster's. *auth.Store is one.
type Alarms interface {
	Alarms() []*pb.AlarmMember
	SetAlarm(ctx context.Context, a *pb.AlarmMember, raised bool, why ...zap.Field) (bool, mvcc.Revision, error)
}

// Client implements router.Space.
type Client struct {
	// Call passes a request to a store's ledger and returns the result.
	Call func(context.Context, raftid.StoreID, Request) (room int64, err error)
	// Alive is the verdict of failure detection.
	Alive func(raftid.StoreID) bool
	// Full reports whether some member's disk is known to be below its headroom. Its alarm may have been disarmed.
	Full func() bool
	// Go runs a function in the background, with a context that ends when the node stops.
	Go      func(func(context.Context))
	Alarms  Alarms
	Timeout time.Duration // for raising an alarm
	Logger  *zap.Logger
}

var _ router.Space = (*Client)(nil)

// Short implements router.Space.
func (c *Client) Short() bool {
	return c.Full() || slices.ContainsFunc(c.Alarms.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE })
}

func (c *Client) alarmed(store raftid.StoreID) bool {
	return slices.ContainsFunc(c.Alarms.Alarms(), func(a *pb.AlarmMember) bool {
		return a.Alarm == pb.AlarmType_NOSPACE && a.MemberID == uint64(store)
	})
}

// Claim implements router.Space. Of several refusals, it returns the one that allows the fewest keys.
func (c *Client) Claim(ctx context.Context, attempt pdpb.AttemptID, needs router.SpaceNeeds) error {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		refusal *router.NoSpaceError
		failure error
	)
	for store, need := range needs {
		wg.Go(func() {
			room, err := c.claimAt(ctx, store, Request{Attempt: attempt, Bytes: need.Bytes, Regions: need.Regions})
			mu.Lock()
			defer mu.Unlock()
			if e := (&router.NoSpaceError{Store: store, Need: need, Room: room}); err != nil {
				failure = err
			} else if need.Bytes > room && (refusal == nil || e.KeysThatFit() < refusal.KeysThatFit()) {
				refusal = e
			}
		})
	}
	if wg.Wait(); refusal != nil {
		return refusal
	}
	return failure
}

// claimAt asks a store until it responds or is down. A store that is down must not stop deletions, unless it is
// known to be full: it would write the tombstones when it returns.
func (c *Client) claimAt(ctx context.Context, store raftid.StoreID, r Request) (room int64, err error) {
	for c.Alive(store) {
		if room, err := c.call(ctx, store, r); err == nil {
			return room, nil
		}
		if err := backoff.Sleep(ctx, retryAfter); err != nil {
			return 0, err
		}
	}
	if c.alarmed(store) {
		return router.UnclaimedBytes, nil
	}
	return r.Bytes, nil
}

func (c *Client) call(ctx context.Context, store raftid.StoreID, r Request) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.Call(ctx, store, r)
}

// Settle implements router.Space.
func (c *Client) Settle(attempt pdpb.AttemptID, needs router.SpaceNeeds, rev mvcc.Revision) {
	for store := range needs {
		c.Go(func(ctx context.Context) {
			if _, err := c.call(ctx, store, Request{Attempt: attempt, Rev: rev}); err != nil {
				c.Logger.Debug("failed to settle a claim on disk space; it will expire", zap.Error(err))
			}
		})
	}
}

// ExpiryPostponed implements router.Space.
func (c *Client) ExpiryPostponed(ctx context.Context, lease int64, cause *router.NoSpaceError) {
	why := []zap.Field{zap.String("lease-id", fmt.Sprintf("%016x", uint64(lease))), zap.Error(cause)}
	c.Logger.Warn("lease expiry postponed for lack of disk space", why...)
	if c.alarmed(cause.Store) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	alarm := &pb.AlarmMember{MemberID: uint64(cause.Store), Alarm: pb.AlarmType_NOSPACE}
	if _, _, err := c.Alarms.SetAlarm(ctx, alarm, true, why...); err != nil {
		c.Logger.Warn("failed to raise NOSPACE alarm", zap.Error(err))
	}
}
