package regionclient

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

func TestReleaseGoesToGrantingStore(t *testing.T) {
	f := &fake{}
	c, d := f.client(), region()
	c.cfg.Go, c.cfg.LockTime = func(task func(context.Context)) { task(t.Context()) }, time.Minute
	c.Learn(d.ID, 2)
	grant, err := c.Lock(t.Context(), d, &regionpb.LockRequest{})
	if err == nil {
		t.Fatal("the response should be unreadable, which leaves the lock's fate open")
	}
	c.Learn(d.ID, 3)
	c.Release(d, &regionpb.ReleaseRequest{Store: grant.Store})
	if !slices.Equal(f.called, stores{2, 2}) {
		t.Errorf("called %v", f.called)
	}
}

// counting takes a minute for a count. Its replicas up to lagging respond to nothing.
type counting struct {
	fake
	lagging raftid.StoreID
}

func (c *counting) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if c.epoch != 0 {
		time.Sleep(time.Minute)
	}
	return c.fake.TryRead(req)
}

func (c *counting) Call(ctx context.Context, expired <-chan struct{}, to raftid.StoreID, _ uint8, payload []byte) ([]byte, error) {
	req, err := regionpb.DecodeReadRequest(payload)
	took := time.Millisecond
	if to <= c.lagging {
		took = time.Hour
	} else if req.CountOnly {
		took = time.Minute
	}
	select {
	case <-time.After(took):
		return regionpb.AppendReadResponse(nil, &regionpb.ReadResponse{}, err), nil
	case <-expired:
		return nil, context.DeadlineExceeded
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestLongReadOutlastsRequestTimeout(t *testing.T) {
	for name, tc := range map[string]struct {
		replicas counting
		took     time.Duration
		err      error
	}{
		"local":         {counting{fake: fake{epoch: epoch}}, time.Minute, nil},
		"remote":        {counting{}, time.Minute, nil},
		"one is behind": {counting{lagging: 1}, time.Minute + readTimeout, nil},
		"all are":       {counting{lagging: 4}, 6 * time.Second, context.Canceled},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, began := tc.replicas.client(), time.Now()
			c.cfg.Local, c.cfg.Network = &tc.replicas, &tc.replicas
			ctx, cancel := router.WithIdleTimeout(t.Context(), 6*time.Second)
			defer cancel()
			_, err := c.Read(ctx, region(pdpb.Voter), &regionpb.ReadRequest{CountOnly: true})
			if !errors.Is(err, tc.err) || ctx.Err() != tc.err || time.Since(began) != tc.took {
				t.Errorf("%s: %v after %v; the context: %v", name, err, time.Since(began), ctx.Err())
			}
		})
	}
}

// endless counts until it is abandoned.
type endless struct{ fake }

func (*endless) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	<-req.Done
	return nil, errAbandoned
}

func TestLocalCountEndsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := &endless{fake{epoch: epoch}}
		c := replica.client()
		c.cfg.Local = replica
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Read(ctx, region(pdpb.Voter), &regionpb.ReadRequest{CountOnly: true}); err != context.DeadlineExceeded || len(replica.called) > 0 {
			t.Errorf("got %v after calls to %v", err, replica.called)
		}
	})
}
