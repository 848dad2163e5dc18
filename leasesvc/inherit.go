package leasesvc

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"braid/internal/backoff"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// pageTimers makes pages of about 500 kB.
const pageTimers = 16 << 10

// Elected starts a term of a region, and fetches the timers of its predecessors. The group's owner calls it.
func (s *Service) Elected(region pdpb.RegionID, term uint64, span mvcc.Span, from []regionpb.Predecessor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cfg.Timers == nil {
		from = nil
	}
	s.mu.core.Elected(region, term, span, len(from))
	for _, p := range from {
		s.goLocked(func() {
			if err := s.inherit(region, term, &p); err != nil && s.ctx.Err() == nil && s.cfg.Timers.Failed != nil {
				s.cfg.Timers.Failed(region, err)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.mu.core.Inherited(region, term)
			s.wakeLocked(region)
		})
	}
}

// Resigned ends the term that Elected started; planned says by a transfer or a merge.
func (s *Service) Resigned(region pdpb.RegionID, planned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.core.Resigned(region, planned, s.now())
}

// Split tells that the end of a region's span has become another region, on any replica.
func (s *Service) Split(region pdpb.RegionID, span mvcc.Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.core.Split(region, span, s.now())
}

var errNotFinal = errors.New("leasesvc: the previous leader has not stopped its timers")

// inherit fetches a predecessor's timers. If it fails, the remaining leases keep their estimates. A failed call is
// not repeated: the usual cause is a failed leader, and TimeToLive waits meanwhile.
func (s *Service) inherit(region pdpb.RegionID, term uint64, p *regionpb.Predecessor) error {
	giveUp := s.now() + handoverTimeouts*s.mu.core.o.Extend
	pauses := backoff.New(time.Millisecond, pauseMax)
	for cursor := 0; ; {
		ctx, cancel := context.WithTimeout(s.ctx, s.callTimeout())
		data, err := s.cfg.Timers.Fetch(ctx, p.Store, encodeFetch(p, cursor))
		cancel()
		if err != nil {
			return err
		}
		page, next, wait, err := decodePage(data)
		switch {
		case err != nil:
			return err
		case wait && s.now() >= giveUp:
			return errNotFinal
		case wait:
			if err := pauses.Wait(s.ctx); err != nil {
				return err
			}
			continue
		}
		s.mu.Lock()
		s.mu.core.Inherit(region, term, page, s.now())
		s.mu.Unlock()
		if next <= cursor {
			return nil
		}
		cursor = next
	}
}

// ServeTimers responds to TimerSource.Fetch. It does not block; reply may be called on another goroutine.
func (s *Service) ServeTimers(request []byte, reply func([]byte, error)) {
	p, cursor, err := decodeFetch(request)
	if err != nil {
		reply(nil, err)
		return
	}
	s.mu.Lock()
	o, wait := s.mu.core.Handover(&p)
	started := o != nil && s.goLocked(func() {
		o.sortOnce.Do(o.sort) // before the time is taken: the sort would count as transit and extend the leases
		page, next := o.Page(p.Span, cursor, pageTimers, s.now())
		s.mu.Lock()
		// A second successor, if a split has made one, asks at about the same time.
		o.keptUntil = s.now() + s.callTimeout()
		s.mu.Unlock()
		reply(encodePage(page, next, false), nil)
	})
	s.mu.Unlock()
	if !started {
		reply(encodePage(nil, 0, wait), nil)
	}
}

type fetchHeader struct {
	Region, Term, Cursor uint64
	StartLen             uint32
}

// encodeFetch returns a fetchHeader followed by the span's start and end.
func encodeFetch(p *regionpb.Predecessor, cursor int) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(p.Region))
	b = binary.BigEndian.AppendUint64(b, p.Term)
	b = binary.BigEndian.AppendUint64(b, uint64(cursor))
	b = binary.BigEndian.AppendUint32(b, uint32(len(p.Span.Start)))
	return append(append(b, p.Span.Start...), p.Span.End...)
}

func decodeFetch(data []byte) (p regionpb.Predecessor, cursor int, err error) {
	var h fetchHeader
	n, err := binary.Decode(data, binary.BigEndian, &h)
	if err != nil || h.Cursor > math.MaxInt32 || uint64(h.StartLen) > uint64(len(data)-n) {
		return p, 0, errBatch
	}
	keys := append([]byte(nil), data[n:]...)
	p.Region, p.Term, p.Span.Start = pdpb.RegionID(h.Region), h.Term, keys[:h.StartLen]
	if end := keys[h.StartLen:]; len(end) > 0 {
		p.Span.End = end
	}
	return p, int(h.Cursor), nil
}

// encodePage returns varints: the next cursor or -1 for wait, then four for each timer.
func encodePage(page []Timer, next int, wait bool) []byte {
	if wait {
		next = -1
	}
	b := binary.AppendVarint(nil, int64(next))
	for _, t := range page {
		for _, v := range [...]int64{t.ID, int64(t.Grant), int64(t.Left), int64(t.Idle)} {
			b = binary.AppendVarint(b, v)
		}
	}
	return b
}

func decodePage(data []byte) (page []Timer, next int, wait bool, err error) {
	d := pdpb.NewDec(data)
	next = int(d.Varint())
	for d.More() {
		page = append(page, Timer{ID: d.Varint(), Grant: uint64(d.Varint()), Left: time.Duration(d.Varint()), Idle: time.Duration(d.Varint())})
	}
	if d.Failed() {
		return nil, 0, false, errBatch
	}
	return page, next, next < 0, nil
}
