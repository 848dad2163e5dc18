package sim

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// In these scenarios gets reach a router in bursts, and share their reads (S10).

var getAims = []string{"gets", "getsmerge", "getstiny"}

var getMutants = []Mutant{
	{"joinpoint", "S1", "gets", []string{"I2: op"}, nil},
	{"shareanypoint", "S10", "gets", []string{"a sequential store"}, nil},
}

const (
	// getBurstMax exceeds what one batch holds.
	getBurstMax = 48
	// openGetsMax lets a burst arrive while earlier ones wait.
	openGetsMax = 3 * getBurstMax
	// gatherMax is longer than a write takes, so that gets with newer read points find a batch open.
	gatherMax = 30 * time.Millisecond
	// largeBatch is the least number of gets that Stats.LargeBatches counts.
	largeBatch = 16
)

// withGets makes gets the only reads, so that the checks of other reads cannot catch their mutants.
func withGets(a *aim) { a.gets, a.reads, a.routed, a.hot = 40, 0, 0, 60 }

// startGets sends a burst of gets to one store. Most are for one block.
func (c *checker) startGets() {
	w := c.w
	s := w.anyStore()
	if !s.up || c.openRequests(false) >= openGetsMax {
		return
	}
	usual := c.randomBlock()
	for range 1 + w.rng.IntN(getBurstMax) {
		block := usual
		if w.chance(8) {
			block = c.randomBlock()
		}
		o := c.newOp(s)
		o.plain = &pb.RangeRequest{Key: key(block*keysPerRegion + w.rng.IntN(keysPerRegion)), Limit: w.rng.Int64N(2)}
		if o.sentRev > 0 && w.chance(50) {
			o.plain.Revision = 1 + w.rng.Int64N(int64(o.sentRev))
		}
		o.txn = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: o.plain}}}}
		c.routeOp(s, o, false)
	}
}

// getScheduler implements router.GetScheduler. In other scenarios it lets no gets meet.
type getScheduler struct{ f *frontend }

func (g getScheduler) Gather(ctx context.Context) {
	w := g.f.s.w
	if w.aim.gets == 0 {
		return
	}
	g.pause(ctx, "gather", func() time.Duration {
		if w.calm || w.chance(2) {
			return 0
		}
		return time.Duration(w.rng.Int64N(int64(gatherMax)))
	})
}

// Resume lets the gets of a batch, which wake together, go on one at a time.
func (g getScheduler) Resume(ctx context.Context) {
	g.pause(ctx, "resume", func() time.Duration { return 0 })
}

// pause blocks a get for a time that is drawn on the world's goroutine.
func (g getScheduler) pause(ctx context.Context, why string, draw func() time.Duration) {
	w := g.f.s.w
	resumed := make(chan struct{})
	e := &errand{key: fmt.Sprintf("%s request %d", why, requestOf(ctx).id), req: requestOf(ctx), ctx: ctx}
	submit(g.f, e, func(done func(struct{}, error)) {
		until := w.now + draw()
		e.poll = func() {
			if w.now >= until {
				done(struct{}{}, nil)
			}
		}
		e.poll()
	}, func(struct{}, error) { close(resumed) }) // if the get has ended, its next step finds that
	<-resumed
}

// countSharedRead is router.Options.OnSharedRead.
func (f *frontend) countSharedRead(gets int) {
	stats := &f.s.w.stats
	f.tell("a note on a shared read", nil, func() {
		stats.SharedGets += gets
		if gets >= largeBatch {
			stats.LargeBatches++
		}
	})
}
