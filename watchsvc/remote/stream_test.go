package remote

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc/remote/remotepb"
)

// fakeStream is a store's stream from PD. It is always at the cluster's last revision, unless it is broken.
type fakeStream struct {
	regions map[pdpb.RegionID]*fakeRegion
	broken  bool
}

// fakeRegion is a followed region as of a revision.
type fakeRegion struct {
	pdpb.Descriptor
	changes pdpb.Changes
}

func (s *store) Follow(regions []pdpb.RegionID) {
	wanted := map[pdpb.RegionID]bool{}
	for _, id := range regions {
		wanted[id] = true
	}
	before := s.stream.regions
	s.stream.regions = map[pdpb.RegionID]*fakeRegion{}
	for _, d := range s.Regions() {
		if r := before[d.ID]; r != nil {
			s.stream.regions[d.ID] = r
		} else if wanted[d.ID] {
			s.stream.regions[d.ID] = &fakeRegion{d, pdpb.Changes{Since: s.Current(), Through: s.directory}}
		}
	}
	s.service.OrderAdvanced() // the frame with the acknowledgements
}

func (s *store) Changes(id pdpb.RegionID) (pdpb.Changes, bool) {
	r := s.stream.regions[id]
	if r == nil || s.stream.broken {
		return pdpb.Changes{}, false
	}
	for r.changes.Through < s.Current() {
		r.changes.Through++
		rev, next := r.changes.Through, &s.log[r.changes.Through]
		if next.read == id || len(s.events(rev, rev, r.Span)) > 0 {
			r.changes.Last = rev
		}
		if d := next.regions[next.find(r.Span.Start)]; d.ID != id {
			r.changes.Directory = uint64(rev)
		} else if d.Epoch != r.Epoch {
			r.Descriptor, r.changes.Directory = d, uint64(rev)
		}
	}
	return r.changes, true
}

// LastChange knows only the changes without events, which are all that a source asks it for.
func (s *store) LastChange(id pdpb.RegionID) mvcc.Revision {
	for rev, r := range slices.Backward(s.log) {
		if r.read == id {
			return mvcc.Revision(rev)
		}
	}
	return 0
}

// breakStream ends the stream's session. The next one begins when repair is called.
func (s *store) breakStream() (repair func()) {
	s.stream.broken = true
	s.service.OrderAdvanced()
	return func() {
		s.stream.broken = false
		for _, r := range s.stream.regions {
			r.changes.Since = s.Current()
		}
		s.service.OrderAdvanced()
	}
}

func withoutChangesOnly(poll []byte) []byte {
	var req remotepb.PollRequest
	if err := proto.Unmarshal(poll[1:], &req); err != nil {
		panic(err)
	}
	req.ChangesOnly = false
	poll, err := proto.MarshalOptions{}.MarshalAppend([]byte{optionsTag}, &req)
	if err != nil {
		panic(err)
	}
	return poll
}
