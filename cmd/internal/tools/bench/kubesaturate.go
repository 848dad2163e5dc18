package bench

import (
	"context"
	"errors"
	"time"
)

const (
	// undeliveredMax is how many writes a closed loop may be ahead of the watches.
	undeliveredMax = 1000
	// sustainedShare is about the part of its peak throughput at which a store still meets the latency limits.
	sustainedShare = 0.6
)

// Saturate sends the profile's requests in a closed loop, as fast as the store and its watches take them. begin, if not
// nil, is called when the warm-up ends and must not block.
func (c *ControlPlane) Saturate(ctx context.Context, begin func()) (*KubeTrial, error) {
	return c.run(ctx, c.opts.Nodes, func(t *trial, _ float64) { t.closedLoop, t.begin = true, begin })
}

// Estimate guesses the largest cluster from a few seconds of saturation without compaction. That saves a search
// several long trials.
func (c *ControlPlane) Estimate(ctx context.Context) (nodes int, writesPerSecond float64, err error) {
	defer func(o KubeOptions) { c.opts = o }(c.opts)
	o := &c.opts
	o.WarmUp, o.Duration, o.NoCompact = min(o.WarmUp, time.Second), min(o.Duration, 5*time.Second), true
	t, err := c.Saturate(ctx, nil)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return 0, 0, err
	}
	perNode := writeRate((&trial{ControlPlane: c, nodes: o.Nodes}).requests()) / float64(o.Nodes)
	return min(max(int(sustainedShare*t.WritesPerSecond/perNode), searchNodesMin), o.MaxNodes), t.WritesPerSecond, nil
}

// flood is dispatch for a closed loop. Requests keep the order of their schedule; compactions also keep its times.
func (t *trial) flood(ctx context.Context, requests, compactions []*source, queue chan<- job) *series {
	o, timeline, reported := &t.opts, &series{}, time.Duration(0)
	backlogMax := int64(undeliveredMax)
	if t.checked != nil {
		backlogMax = int64(t.checked.Clients)
	}
	for _, s := range requests {
		s.offset = 0
	}
	for now := t.now(); (now < o.WarmUp+o.Duration || t.checked != nil) && ctx.Err() == nil; now = t.now() {
		if t.begin != nil && now >= o.WarmUp {
			t.begin()
			t.begin = nil
		}
		if now >= reported+progressInterval {
			t.progress(timeline, reported, now)
			reported = now
		}
		s := earliest(requests)
		if len(compactions) > 0 && earliest(compactions).next() <= now {
			s = earliest(compactions)
		} else if t.undelivered() > backlogMax {
			time.Sleep(time.Millisecond)
			continue
		}
		select {
		case queue <- job{send: s.send, n: s.sent, due: now}:
			s.sent++
		case <-ctx.Done():
		}
	}
	return timeline
}

// undelivered counts the acknowledged writes that the slowest watch of their kind lacks.
func (t *trial) undelivered() (n int64) {
	for r := range resourceCount {
		var most int64
		for server := range t.opts.watchers(r) {
			most = max(most, t.written[r].Load()-t.delivered[r][server].Load())
		}
		n += most
	}
	return n
}
