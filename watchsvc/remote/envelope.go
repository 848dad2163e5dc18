package remote

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/internal/scratch"
	"braid/watchsvc/internal/keyset"
	"braid/watchsvc/remote/remotepb"
)

// A poll is wrapped in a remotepb.PollRequest with its options. A response is plain and begins with wireVersion, or is
// compressed and begins with compressedTag, or is a remotepb.PollResponse, which begins with neither.

const (
	// optionsTag begins a remotepb.PollRequest, in place of wireVersion.
	optionsTag = 3
	// compressedTag is followed by another response as an S2 block.
	compressedTag = 4
	// updatesTag begins the first field of a remotepb.PollResponse, which is its plain response.
	updatesTag = 1<<3 | byte(protowire.BytesType)
	// compressMin is as for Raft entries: below it, a message's headers outweigh what is saved.
	compressMin = 512
	// compressMax bounds what a damaged response can make its receiver allocate. Only a large revision exceeds it.
	compressMax = 8 << 20
)

// pollOptions are the options of a poll, at the store that serves it.
type pollOptions struct {
	previous      []uint64     // the regions whose events need previous values, sorted
	filters       []keyset.Set // for each cursor; nil for all keys
	unknownFilter bool
	changesOnly   bool
	lazy          bool
	compress      bool
}

type pollResponse struct {
	updates       []update
	unknownFilter bool
}

// encodePoll encodes a poll with its options, and records its filters.
func (s *Service) encodePoll(p *poll, store raftid.StoreID, now time.Duration) ([]byte, error) {
	req := &remotepb.PollRequest{
		Poll: p.request.append(nil), Regions: s.previous.wanted(p.request.regions, now),
		ChangesOnly: p.changesOnly, Lazy: p.lazy, Compress: true,
	}
	for i, g := range p.segments {
		filter, sent := g.upstream.filter.next(store)
		if filter != nil {
			p.filters[i], sent.Cursor = filter, uint32(i)
			req.Filters = append(req.Filters, sent)
		}
	}
	return proto.MarshalOptions{}.MarshalAppend([]byte{optionsTag}, req)
}

func decodePoll(payload []byte, cache *filterCache) (*pollRequest, pollOptions, error) {
	if len(payload) == 0 || payload[0] != optionsTag {
		return nil, pollOptions{}, errors.New("watch: malformed poll")
	}
	var req remotepb.PollRequest
	if err := proto.Unmarshal(payload[1:], &req); err != nil {
		return nil, pollOptions{}, err
	}
	q, err := decodePollRequest(req.Poll)
	if err != nil {
		return nil, pollOptions{}, err
	}
	slices.Sort(req.Regions)
	o := pollOptions{
		previous: req.Regions, filters: make([]keyset.Set, len(q.regions)),
		changesOnly: req.ChangesOnly, lazy: req.Lazy, compress: req.Compress,
	}
	for _, f := range req.Filters {
		if uint64(f.Cursor) >= uint64(len(q.regions)) {
			return nil, pollOptions{}, fmt.Errorf("watch: filter for cursor %d of %d", f.Cursor, len(q.regions))
		}
		keys, err := cache.resolve(f)
		if err != nil {
			return nil, pollOptions{}, err
		}
		o.filters[f.Cursor] = keys
		o.unknownFilter = o.unknownFilter || keys == nil
	}
	return q, o, nil
}

// encodeResponse copies each value once, into a buffer that then holds the response in whichever form.
func encodeResponse(updates []update, previous []*remotepb.Previous, o *pollOptions) (data []byte, err error) {
	rest := &remotepb.PollResponse{Previous: previous, UnknownFilter: o.unknownFilter}
	if slices.ContainsFunc(updates, func(u update) bool { return u.skipped > 0 }) {
		for _, u := range updates {
			rest.Skipped = append(rest.Skipped, uint64(u.skipped))
		}
	}
	const headerMax = 1 + binary.MaxVarintLen64
	restSize := proto.Size(rest)
	buf := appendUpdates(make([]byte, headerMax, headerMax+updatesSize(updates)+restSize), updates)
	data = buf[headerMax:]
	if restSize > 0 {
		header := binary.AppendUvarint([]byte{updatesTag}, uint64(len(data)))
		data = buf[headerMax-len(header):]
		copy(data, header)
		data, err = proto.MarshalOptions{}.MarshalAppend(data, rest)
		if err != nil {
			return nil, err
		}
	}
	if o.compress {
		return compress(data), nil
	}
	return data, nil
}

// updatesSize estimates the size of a plain response.
func updatesSize(updates []update) int {
	size := 1
	for _, u := range updates {
		size += eventOverheadBytes
		for i := range u.events {
			size += wireSize(&u.events[i])
		}
	}
	return size
}

// compress overwrites a response with its compressed form, unless that saves less than an eighth.
func compress(data []byte) []byte {
	if len(data) < compressMin || len(data) > compressMax {
		return data
	}
	buf := scratch.Get(s2.MaxEncodedLen(len(data)))
	defer scratch.Put(buf)
	//lint:ignore SA1019 Members of release 0.9 expect S2.
	block := s2.Encode(*buf, data)
	if len(block) > len(data)/8*7 {
		return data
	}
	return append(append(data[:0], compressedTag), block...)
}

func decompress(data []byte) ([]byte, error) {
	if len(data) == 0 || data[0] != compressedTag {
		return data, nil
	}
	n, err := s2.DecodedLen(data[1:])
	if err != nil {
		return nil, err
	}
	if n > compressMax {
		return nil, fmt.Errorf("watch: compressed response of %d bytes", n)
	}
	return s2.Decode(nil, data[1:])
}

// unwrapResponse decodes the envelope of a response, if it has one. The updates share its memory, unless the window would
// then keep much more alive than it counts.
func unwrapResponse(data []byte) (*remotepb.PollResponse, error) {
	resp := &remotepb.PollResponse{}
	if len(data) == 0 || data[0] == wireVersion {
		resp.Updates = data
		return resp, nil
	}
	if data[0] == updatesTag {
		updates, n := protowire.ConsumeBytes(data[1:])
		if n > 0 && len(updates) >= len(data)/8*7 {
			resp.Updates, data = updates, data[1+n:]
		}
	}
	return resp, proto.UnmarshalOptions{Merge: true}.Unmarshal(data, resp)
}

// decodeResponse checks a response against its poll, and caches its previous values.
func (s *Service) decodeResponse(data []byte, p *poll) (pollResponse, error) {
	data, err := decompress(data)
	if err != nil {
		return pollResponse{}, err
	}
	resp, err := unwrapResponse(data)
	if err != nil {
		return pollResponse{}, err
	}
	updates, err := decodeUpdates(resp.Updates, p.request.regions)
	if err != nil {
		return pollResponse{}, err
	}
	for i, n := range resp.Skipped {
		if len(resp.Skipped) != len(updates) || n > 0 && p.filters[i] == nil {
			return pollResponse{}, errors.New("watch: the response skips events that the poll did not filter")
		}
		updates[i].skipped = int(min(n, math.MaxInt32))
	}
	s.previous.add(resp.Previous)
	return pollResponse{updates: updates, unknownFilter: resp.UnknownFilter}, nil
}
