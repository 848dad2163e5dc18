package compare

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// Counts are amounts of work by name, summed over the nodes. A count is absent unless every node reported it.
type Counts map[string]float64

// The names in Counts.
const (
	countMessages    = "peer_messages"
	countBytes       = "peer_bytes"
	countFrames      = "frame_messages" // the peer messages with Raft's data and the order stream
	countCalls       = "call_messages"  // those with requests or responses
	countEntries     = "raft_entries"   // once per replica
	countSyncs       = "wal_syncs"
	countConnections = "peer_connections_opened"
	countCuts        = "cuts" // only PD's leader has any
)

const sentMessages = "braid_raftstore_transport_sent_messages_total"

// countSeries lists the series that add up to each count. A name without labels stands for all its series.
var countSeries = map[string][]string{
	countMessages:    {sentMessages},
	countBytes:       {"etcd_network_peer_sent_bytes_total"},
	countFrames:      {sentMessages + `{kind="frames"}`},
	countCalls:       {sentMessages + `{kind="request"}`, sentMessages + `{kind="response"}`},
	countEntries:     {"braid_raftstore_wal_entries_total"},
	countSyncs:       {syncsMetric},
	countConnections: {"braid_raftstore_transport_dials_total"},
	countCuts:        {"braid_pd_cut_duration_seconds_count"},
}

func (c Counts) dividedBy(divisor float64) Counts {
	out := Counts{}
	for name, v := range c {
		out[name] = v / divisor
	}
	return out
}

// text formats a count for a table.
func (c Counts) text(name, format string) string {
	v, ok := c[name]
	if !ok {
		return "unknown"
	}
	return fmt.Sprintf(format, v)
}

// countSample holds one node's totals since its start.
type countSample struct {
	at     time.Time
	totals Counts
}

// sampleCounts scrapes all nodes at once. A node that fails is noted, and has no totals.
func (s *servers) sampleCounts(ctx context.Context) []countSample {
	samples, errs := make([]countSample, len(s.state.Nodes)), make([]error, len(s.state.Nodes))
	var wg sync.WaitGroup
	for i, n := range s.state.Nodes {
		wg.Go(func() { samples[i], errs[i] = scrapeCounts(ctx, n.Client+"/metrics") })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil && ctx.Err() == nil {
			s.note(fmt.Sprintf("failed to read the metrics of %s, so the counts are unknown: %v", s.state.Nodes[i].Name, err))
		}
	}
	return samples
}

func scrapeCounts(ctx context.Context, url string) (countSample, error) {
	wanted := slices.Concat(slices.Collect(maps.Values(countSeries))...)
	sums, err := scrape(ctx, url, wanted...)
	if err != nil {
		return countSample{}, err
	}
	sample := countSample{at: time.Now(), totals: Counts{}}
	for name, list := range countSeries {
		for _, series := range list {
			v, ok := sums[series]
			if !ok {
				delete(sample.totals, name)
				break
			}
			sample.totals[name] += v
		}
	}
	return sample, nil
}

// countsPerSecond sums the nodes' rates. Each node has its own interval, because they respond at different times.
func countsPerSecond(before, after []countSample) Counts {
	rates := Counts{}
	for name := range countSeries {
		for i := range before {
			first, hasFirst := before[i].totals[name]
			last, hasLast := after[i].totals[name]
			if !hasFirst || !hasLast {
				delete(rates, name)
				break
			}
			rates[name] += (last - first) / after[i].at.Sub(before[i].at).Seconds()
		}
	}
	return rates
}

// scaleMeter measures the nodes' work between begin and end. The scrapes lie outside the CPU time.
type scaleMeter struct {
	servers *servers
	counts  []countSample
	usage   usage

	cost
	perSecond Counts
	byNode    []Counts // per second
}

func (m *scaleMeter) begin(ctx context.Context) (err error) {
	m.counts = m.servers.sampleCounts(ctx)
	m.usage, err = m.servers.usage()
	return err
}

func (m *scaleMeter) end(ctx context.Context) error {
	u, err := m.servers.usage()
	if err != nil {
		return err
	}
	after := m.servers.sampleCounts(ctx)
	m.cost, m.perSecond = u.since(m.usage), countsPerSecond(m.counts, after)
	for i := range after {
		m.byNode = append(m.byNode, countsPerSecond(m.counts[i:i+1], after[i:i+1]))
	}
	return nil
}
