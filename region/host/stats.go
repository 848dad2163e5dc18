package host

import (
	"slices"
	"sync"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/region/load"
)

const (
	// A region that is written is measured every sizeIntervals. Flushes and compactions change the size of the
	// others too; they take turns, about idleSizes per interval. sizesMax bounds the measurements of one report.
	sizeIntervals = 3
	idleSizes     = 32
	sizesMax      = 512
	// A sample lasts sampleIntervals, or up to sampleIntervalsMax until it has samplePerPart for each part or is
	// half full. It is dropped if nobody has asked for it after twice that.
	samplePerPart      = 512
	sampleIntervals    = 2
	sampleIntervalsMax = 8
	// rateTolerance is the relative change of a rate that is not worth reporting.
	rateTolerance = 0.02
)

// Sizer estimates the size of local data.
type Sizer interface {
	SpanBytes(mvcc.Span) (uint64, error)
	// Middle returns a key that divides the span's data in half, or nil if there is none.
	Middle(mvcc.Span) ([]byte, error)
}

// KeySizer estimates the live keys of local data.
type KeySizer interface {
	SpanKeys(mvcc.Span) int64
	// Counted reports whether SpanKeys covers all of the span.
	Counted(mvcc.Span) bool
	// MiddleKey returns a key that divides the span's keys in half, or nil if there is none.
	MiddleKey(mvcc.Span) []byte
}

// Reporter responds to the scheduler for a host, which has at most one. It is safe for concurrent use. Times are
// monotonic, from any origin.
type Reporter struct {
	Host  *Host
	Sizer Sizer
	Keys  KeySizer // if nil, regions are sized only by their bytes
	// Interval is how often the scheduler asks for statistics.
	Interval time.Duration

	mu       sync.Mutex
	sequence uint64
	at       time.Duration // of the last report
	listed   []*Replica    // those that the scheduler knows to lead or to serve requests
}

// replicaStats is a Reporter's state for one replica.
type replicaStats struct {
	sent figures
	seen uint64 // the sequence of the last report that found the replica

	bytes, keys, sizeEpoch uint64
	sizedAt                time.Duration
	written                bool // since sizedAt
	uncounted              bool // keys is unknown

	sampleEpoch uint64 // zero while not sampling
	sampleBegan time.Duration
}

// figures are what a report says about a replica. They are zero for an idle follower.
type figures struct {
	epoch, bytes, keys      uint64
	leading, sized, counted bool
	rates                   [load.NumKinds]float32
}

// Stats returns the statistics of regions. The caller adds those of the machine.
func (p *Reporter) Stats(req *statspb.StatsRequest, now time.Duration) (*statspb.StoreStats, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	resp := &statspb.StoreStats{Sequence: p.sequence + 1, Full: req.Since == 0 || req.Since != p.sequence}
	elapsed := max(now-p.at, p.Interval/2)
	p.sequence, p.at = resp.Sequence, now
	var listed []*Replica
	budget := sizesMax
	for _, r := range p.Host.All() {
		s := &r.stats
		if s.sampleEpoch != 0 && now-s.sampleBegan > 2*sampleIntervalsMax*p.Interval {
			r.meter.EndSample()
			s.sampleEpoch = 0
		}
		f, err := p.measure(r, elapsed, &budget)
		if err != nil {
			return nil, err
		}
		active := f != figures{}
		if active {
			listed = append(listed, r)
		}
		if f != s.sent || active && resp.Full {
			resp.Regions = append(resp.Regions, f.proto(r.id))
		}
		s.sent, s.seen = f, p.sequence
	}
	var removed []*statspb.RegionStats
	for _, r := range p.listed {
		if r.stats.seen != p.sequence {
			removed = append(removed, &statspb.RegionStats{Region: uint64(r.id)})
		}
	}
	// Removals come first, because the region may have a new replica here.
	p.listed, resp.Regions = listed, append(removed, resp.Regions...)
	return resp, nil
}

func (p *Reporter) measure(r *Replica, elapsed time.Duration, budget *int) (f figures, err error) {
	s := &r.stats
	for kind, n := range r.meter.Take() {
		rate, sent := float32(float64(n)/elapsed.Seconds()), s.sent.rates[kind]
		if max(rate-sent, sent-rate) <= rateTolerance*sent {
			rate = sent
		}
		f.rates[kind] = rate
	}
	if f.leading = r.Leading(); !f.leading {
		s.sizeEpoch = 0
		return f, nil
	}
	d := r.Descriptor()
	every := max(sizeIntervals, 2*len(p.listed)/sizesMax+1) // so that every region gets its turn
	if s.written = s.written || f.rates[load.Write] > 0; !s.written {
		every = max(every, len(p.listed)/idleSizes)
	}
	// A measurement that is merely old leaves half the budget to regions that have none.
	if s.sizeEpoch != d.Epoch && *budget > 0 || p.at-s.sizedAt >= time.Duration(every)*p.Interval && *budget > sizesMax/2 {
		if s.bytes, err = p.Sizer.SpanBytes(d.Span); err != nil {
			return f, err
		}
		if p.Keys != nil {
			s.uncounted = !p.Keys.Counted(d.Span)
			s.keys = uint64(p.Keys.SpanKeys(d.Span))
		}
		s.sizeEpoch, s.sizedAt, s.written = d.Epoch, p.at, false
		*budget--
	}
	f.epoch, f.bytes, f.keys, f.sized = d.Epoch, s.bytes, s.keys, s.sizeEpoch == d.Epoch
	f.counted = f.sized && !s.uncounted
	return f, nil
}

func (f figures) proto(id pdpb.RegionID) *statspb.RegionStats {
	s := &statspb.RegionStats{
		Region: uint64(id), Epoch: f.epoch, Leading: f.leading, Writes: f.rates[load.Write], Reads: f.rates[load.Read], Leases: f.rates[load.Lease],
	}
	if f.sized {
		s.Bytes = new(f.bytes)
	}
	if f.counted {
		s.Keys = new(f.keys)
	}
	return s
}

// SplitKeys chooses the keys for a split. The caller splits the region.
func (p *Reporter) SplitKeys(req *statspb.SplitRequest, now time.Duration) (*statspb.SplitResponse, error) {
	r := p.Host.Served(pdpb.RegionID(req.Region))
	if r == nil {
		return nil, errNoReplica
	}
	d := r.Descriptor()
	if d.Epoch != req.Epoch {
		return &statspb.SplitResponse{}, nil
	}
	if req.LoadParts == 0 {
		key, err := p.middle(d.Span, req.ByKeys)
		if key == nil {
			return &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_KEY}, err
		}
		return &statspb.SplitResponse{Outcome: statspb.SplitResponse_SPLIT, Keys: [][]byte{key}}, err
	}
	sample, done := p.sample(r, d.Epoch, int(req.LoadParts), now)
	if !done {
		return &statspb.SplitResponse{}, nil
	}
	sample = slices.DeleteFunc(sample, func(q load.Request) bool { return !d.Span.Contains(q.First) })
	return load.Divide(sample, int(req.LoadParts), float64(req.GetRelief())), nil
}

func (p *Reporter) middle(span mvcc.Span, byKeys bool) ([]byte, error) {
	if byKeys && p.Keys != nil {
		return p.Keys.MiddleKey(span), nil
	}
	return p.Sizer.Middle(span)
}

// sample starts to sample a replica's requests, or returns the finished sample.
func (p *Reporter) sample(r *Replica, epoch uint64, parts int, now time.Duration) ([]load.Request, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, length := &r.stats, sampleIntervals*p.Interval
	if s.sampleEpoch != epoch {
		s.sampleEpoch, s.sampleBegan = epoch, now
		rate := s.sent.rates[load.Write] + s.sent.rates[load.Read] + s.sent.rates[load.Lease]
		r.meter.StartSample(uint64(float64(rate) * length.Seconds()))
	}
	if age := now - s.sampleBegan; age < length || age < sampleIntervalsMax*p.Interval && r.meter.Sampled() < min(parts*samplePerPart, load.SampleMax/2) {
		return nil, false
	}
	s.sampleEpoch = 0
	return r.meter.EndSample(), true
}
