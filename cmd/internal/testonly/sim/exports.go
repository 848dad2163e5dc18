package sim

import (
	"errors"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/pin"
	"braid/region/regionpb"
)

const (
	// pinTTL is how long the pins of an unreachable member last.
	pinTTL = 400 * time.Millisecond
	// pagePause makes an export outlast several compactions.
	pagePause  = 120 * time.Millisecond
	exportsMax = 2
)

// pinState is the volatile state of a store's pins and of its polls for those of others.
type pinState struct {
	*pin.Table
	polling bool
	// failing has the first of the consecutive failed polls of each member. Only the checker uses it.
	failing map[raftid.StoreID]time.Duration
}

// pollPins asks the members for their oldest pins if a compaction at floor needs it, as pin.Service does.
func (s *store) pollPins(floor mvcc.Revision) {
	if s.pins.polling || floor <= s.pins.Allowed() {
		return
	}
	peers := pin.Peers(s.knownTable(), s.id)
	var reports []pin.Report
	advance := func() {
		if s.pins.polling = len(reports) < len(peers); !s.pins.polling {
			s.w.check.pinsPolled(s, reports)
			s.pins.Advance(floor, reports, false, s.w.now)
		}
	}
	advance()
	for _, id := range peers {
		at := s.w.store(id)
		call(s, at, func(reply func(mvcc.Revision)) { reply(at.pins.Oldest()) }, func(oldest mvcc.Revision, ok bool) {
			reports = append(reports, pin.Report{Store: id, Failed: !ok, Oldest: oldest})
			advance()
		})
	}
}

// export is a slow read of all blocks under a pin, as for a backup. It ends with its store.
type export struct {
	*read
	life    uint64
	release func()
	due     time.Duration // of the next page
	lapsed  bool          // its store was unreachable for so long that the pin may be ignored
}

// pinsPolled is told each poll of a store, before the store acts on it.
func (c *checker) pinsPolled(s *store, reports []pin.Report) {
	for _, r := range reports {
		since, failing := s.pins.failing[r.Store]
		switch {
		case !r.Failed:
			delete(s.pins.failing, r.Store)
		case !failing:
			s.pins.failing[r.Store] = c.w.now
		case c.w.now-since >= pinTTL:
			for _, x := range c.exports {
				x.lapsed = x.lapsed || storeID(x.store) == r.Store
			}
		}
	}
}

func (c *checker) startExport() {
	w := c.w
	s := w.anyStore()
	if !s.up || len(c.exports) >= exportsMax {
		return
	}
	x := &export{
		read: &read{id: len(c.reads), store: s.i, got: map[int]page{}},
		life: s.life, release: s.pins.Pin(s.oracle.Mark().Rev),
	}
	c.reads, c.exports = append(c.reads, x.read), append(c.exports, x)
	s.oracle.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if err != nil {
			c.endExport(x)
			return
		}
		x.pointed, x.point, x.rev = true, p, p.Rev
	})
}

func (c *checker) endExport(x *export) {
	x.release()
	c.exports = slices.DeleteFunc(c.exports, func(o *export) bool { return o == x })
}

func (c *checker) stepExports() {
	if c.w.chance(c.w.aim.exports) {
		c.startExport()
	}
	for _, x := range slices.Clone(c.exports) {
		if s := c.w.stores[x.store]; !s.up || s.life != x.life || len(x.got) == c.w.cfg.Regions {
			c.endExport(x)
		} else if x.pointed && c.w.now >= x.due {
			c.exportPage(x)
		}
	}
}

// exportPage reads the next block. No replica may have collected what the export needs (C4).
func (c *checker) exportPage(x *export) {
	w, block := c.w, len(x.got)
	g := c.readable(w.anyHost(w.region(block).ID), block)
	if g == nil {
		return
	}
	resp, err := g.read(&regionpb.ReadRequest{Region: g.id, Epoch: 1, Cut: x.point.Cut, Rev: x.rev, Span: w.block(block)})
	compacted := errors.Is(err, regionpb.ErrorOf(regionpb.Compacted))
	switch {
	case err == nil:
		x.got[block], x.due = pageOf(resp.KVs), w.now+pagePause
		if x.rev < c.mark.Floor {
			w.stats.PinnedPages++
		}
	case errors.Is(err, regionpb.ErrorOf(regionpb.NotComplete)), replicaGone(err):
	case compacted && x.lapsed:
		c.endExport(x)
	case compacted:
		w.fail("C4: MVCC GC at store %d overtook the export of revision %d at store %d", g.s.i, x.rev, x.store)
	default:
		w.fail("export of revision %d at store %d: %v", x.rev, g.s.i, err)
	}
}
