package pd

import (
	"cmp"
	"slices"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Sender carries frames to the order.Client of another store, in order. It must not block; false
// says that the frame was dropped (queue full, store unknown or down). A dropped frame is a hole
// in the numbers that the store notices, so nothing is repeated here.
type Sender interface {
	SendFrame(to raftid.StoreID, frame []byte) bool
}

// dropsMax is how many frames in a row may be dropped before a stream is forgotten. Its store
// hears nothing then, and subscribes anew, here or elsewhere (S5).
const dropsMax = 16

// lifeStep is added to the life when a stream is forgotten. A request of the same session may open it again without its
// subscriptions, and the frames' numbers need not show that if the first are lost. Starts and replicas use the lower bits.
const lifeStep = 1 << 48

// reusedItemsMax bounds the buffer that a remote stream keeps between frames.
const reusedItemsMax = 512

// feed keeps the streams of a pd member. Each cut sends its watermark to every stream, and its items to the
// subscribers of their regions. It is owned by the replica's owner. Bounded by one stream per store and one
// subscription per region and stream.
type feed struct {
	self     raftid.StoreID
	life     uint64    // of the next stream
	streams  []*stream // by store, so that simulations repeat
	byRegion map[pdpb.RegionID][]*stream
	buf      []byte
}

// stream is what one store is told.
type stream struct {
	store   raftid.StoreID
	session uint64
	life    uint64
	seq     uint64
	subs    map[pdpb.RegionID]struct{}
	acks    []order.Ack
	items   []pdpb.Item
	due     bool // the next flush sends a frame
	drops   int
}

func newFeed(self raftid.StoreID, life uint64) *feed {
	return &feed{self: self, life: life, byRegion: map[pdpb.RegionID][]*stream{}}
}

// find returns the stream of a store or nil, and its place in streams.
func (f *feed) find(store raftid.StoreID) (*stream, int) {
	at, found := slices.BinarySearchFunc(f.streams, store, func(s *stream, id raftid.StoreID) int { return cmp.Compare(s.store, id) })
	if !found {
		return nil, at
	}
	return f.streams[at], at
}

// subscribe changes a stream. What it acknowledges is the state of core, which is the state of
// the frame that carries the acknowledgement or an earlier one whose later items are in the frame.
func (f *feed) subscribe(core *order.Core, from raftid.StoreID, req *order.Subscribe) {
	s, at := f.find(from)
	if s != nil && req.Session < s.session {
		return // late
	}
	if req.Close {
		if s != nil && s.session == req.Session {
			f.drop(s)
		}
		return
	}
	if s == nil || req.Session > s.session {
		if s != nil {
			f.drop(s)
		}
		s = &stream{store: from, session: req.Session, life: f.life, subs: map[pdpb.RegionID]struct{}{}}
		f.streams = slices.Insert(f.streams, at, s)
	}
	for _, id := range req.Remove {
		f.remove(s, id)
	}
	for _, a := range req.Add {
		f.ack(core, s, a.Region, a.Have)
	}
	s.due = true
}

// ack subscribes a region, or acknowledges it once more. A region that pd does not know is not
// acknowledged: the store asks again. If it was subscribed, it has ended (M7).
func (f *feed) ack(core *order.Core, s *stream, id pdpb.RegionID, have uint64) {
	pos, ok := core.Position(id)
	if !ok {
		if _, subscribed := s.subs[id]; subscribed {
			s.acks = append(s.acks, order.Ack{Region: id, Newest: order.EndedItem})
		}
		return
	}
	if _, ok := s.subs[id]; !ok {
		s.subs[id] = struct{}{}
		f.byRegion[id] = append(f.byRegion[id], s)
	}
	s.acks = append(s.acks, order.Ack{Region: id, Newest: pos.Newest, Upto: pos.Upto})
	s.items = core.AppendItems(s.items, id, have)
}

// ended tells a region's subscribers that it has ended, in the frame that carries the next mark (M7).
func (f *feed) ended(core *order.Core, id pdpb.RegionID) {
	for _, s := range f.byRegion[id] {
		f.ack(core, s, id, 0)
		s.due = true
	}
}

func (f *feed) remove(s *stream, id pdpb.RegionID) {
	if _, ok := s.subs[id]; !ok {
		return
	}
	delete(s.subs, id)
	list := f.byRegion[id]
	if i := slices.Index(list, s); i >= 0 {
		list = slices.Delete(list, i, i+1)
	}
	if len(list) == 0 {
		delete(f.byRegion, id)
	} else {
		f.byRegion[id] = list
	}
}

func (f *feed) drop(s *stream) {
	for id := range s.subs {
		f.remove(s, id)
	}
	_, at := f.find(s.store)
	f.streams = slices.Delete(f.streams, at, at+1)
}

// cut hands a cut's items to the streams of their regions. The other streams get its watermark, because any store may
// be asked for the newest revision next.
func (f *feed) cut(res *order.CutResult) {
	for i := range res.Items {
		for _, s := range f.byRegion[res.Items[i].Region] {
			s.items = append(s.items, res.Items[i])
		}
	}
	f.all()
}

// wantMark takes word that a store waits for a cut. If that was sent already, its frame may have been lost, which
// the next one shows.
func (f *feed) wantMark(now pdpb.Cut, from raftid.StoreID, session uint64, cut pdpb.Cut) {
	s, _ := f.find(from)
	if s != nil && s.session == session && cut <= now {
		s.due = true
	}
}

// jumped tells that the state was replaced by a snapshot: items may have been skipped, so every
// subscription is acknowledged anew, with all that is retained.
func (f *feed) jumped(core *order.Core) {
	for _, s := range f.streams {
		s.acks, s.items = nil, nil
		for id := range s.subs {
			f.ack(core, s, id, 0)
		}
		slices.SortFunc(s.acks, func(a, b order.Ack) int { return cmp.Compare(a.Region, b.Region) })
		slices.SortFunc(s.items, func(a, b pdpb.Item) int {
			return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.N, b.N))
		})
		s.due = true
	}
}

// all makes every stream send a frame: for a cut, for news about the leader, or to show that it is alive.
func (f *feed) all() {
	for _, s := range f.streams {
		s.due = true
	}
}

// flush sends the frames that are due.
func (f *feed) flush(mark pdpb.Mark, role order.Role, dir uint64, local func(*order.Frame), remote Sender) {
	var unreachable []*stream
	for _, s := range f.streams {
		if !s.due {
			continue
		}
		s.due = false
		s.seq++
		fr := &order.Frame{Session: s.session, Seq: s.seq, Life: s.life, Role: role, Dir: dir, Acks: s.acks, Items: s.items, Mark: mark}
		s.acks, s.items = nil, nil
		if s.store == f.self {
			if local != nil {
				local(fr)
			}
		} else {
			f.buf = fr.Append(f.buf[:0])
			if cap(fr.Items) <= reusedItemsMax {
				s.items = fr.Items[:0]
			}
			if remote != nil && remote.SendFrame(s.store, append([]byte(nil), f.buf...)) {
				s.drops = 0
			} else {
				s.drops++
			}
		}
		if s.drops >= dropsMax {
			unreachable = append(unreachable, s)
		}
	}
	for _, s := range unreachable {
		f.drop(s)
		f.life += lifeStep
	}
}
