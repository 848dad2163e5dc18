package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/delay"
)

const sectionCloud = "with the delays of a cloud"

// cloudGroup has its own clusters, because peer addresses are fixed at creation. The data is small, so that the
// delays decide. The heavy load is late, so that what it leaves behind delays no other.
func cloudGroup() group {
	return group{delayed: true, space: cloudSpace, prepare: fill, stages: []stage{
		{name: "cloud", about: "one client's puts, gets and transactions, and puts of 16, with --cloud-sync and --cloud-round-trip", measure: cloudLatency},
		{name: "cloud-puts", about: "puts of 1,000 clients with those delays", late: true, measure: cloudPuts},
	}}
}

func cloudSpace(p params) int64 { return max(p.Keys/50, keysMin) }

// cloudJob sends a number of requests per million --keys, but enough for a stable result.
func (s *side) cloudJob(l bench.Load, clients int, requests, least int64) job {
	requests = max(requests*s.Keys/1_000_000, least)
	return job{target: s.target(), load: l, clients: clients, requests: requests, warmUp: requests / 10}
}

func cloudLatency(ctx context.Context, s *side) (values []value, err error) {
	before, err := s.delayTotals(ctx)
	if err != nil {
		return nil, err
	}
	put, err := s.atEachNode(ctx, s.cloudJob(s.load("put"), 1, 250, 100), sectionCloud, "puts, one client")
	if err != nil {
		return nil, err
	}
	put.headline = true
	seen, err := s.delaysSince(ctx, before)
	if err != nil {
		return nil, err
	}
	get, err := s.atEachNode(ctx, s.cloudJob(s.load("get"), 1, 250, 100), sectionCloud, "linearizable gets, one client")
	if err != nil {
		return nil, err
	}
	txn, err := s.atEachNode(ctx, s.cloudJob(s.crossRegion(), 1, 100, 50), sectionCloud, s.crossRegionName()+", one client")
	if err != nil {
		return nil, err
	}
	few, err := s.complete(ctx, s.cloudJob(s.load("put"), 16, 6000, 2000))
	if err != nil {
		return nil, err
	}
	return append([]value{put, get, txn, few.throughput(sectionCloud, "puts, 16 clients", 0)}, seen...), nil
}

func cloudPuts(ctx context.Context, s *side) ([]value, error) {
	before, err := processCPU(s.delays.PID)
	if err != nil {
		return nil, err
	}
	var r *result
	used, err := s.costOf(func() (err error) {
		r, err = s.complete(ctx, s.cloudJob(s.load("put"), 1000, 40_000, 15_000))
		return err
	})
	after, errHelper := processCPU(s.delays.PID)
	if err := errors.Join(err, errHelper); err != nil {
		return nil, err
	}
	s.note(fmt.Sprintf("adding the delays took %.0f%% as much CPU as the servers", 100*(after-before).Seconds()/used.cpu.Seconds()))
	return []value{r.throughput(sectionCloud, "puts, 1,000 clients", 0)}, nil
}

// delayTotals are the counters of the delay helper, and the servers' own of their WAL syncs.
type delayTotals struct {
	delay.Stats
	walSyncs, walSeconds float64
	revision             int64
}

func (s *side) delayTotals(ctx context.Context) (delayTotals, error) {
	const syncs = "etcd_disk_wal_fsync_duration_seconds"
	stats, errStats := s.delays.Stats()
	totals, errTotals := s.totals(ctx, syncs+"_count", syncs+"_sum")
	revision, errRevision := s.revision(ctx)
	return delayTotals{stats, totals[syncs+"_count"], totals[syncs+"_sum"], revision}, errors.Join(errStats, errTotals, errRevision)
}

// delaysSince reports the delays of the puts since before, and fails if they bypassed one.
func (s *side) delaysSince(ctx context.Context, before delayTotals) ([]value, error) {
	now, err := s.delayTotals(ctx)
	if err != nil {
		return nil, err
	}
	sync := (now.walSeconds - before.walSeconds) / (now.walSyncs - before.walSyncs)
	if !(sync >= s.Cloud.Sync.Seconds()) {
		return nil, fmt.Errorf("the servers' WAL syncs took %.2f ms, less than the delay", 1000*sync)
	}
	values := []value{{section: sectionCloud, name: "mean WAL sync, by the servers' metrics", unit: "ms", value: 1000 * sync}}
	if s.nodes == 1 {
		return values, nil
	}
	if bytes, least := now.Bytes-before.Bytes, (now.revision-before.revision)*int64(s.ValueSize*(s.nodes/2)); bytes < least {
		return nil, fmt.Errorf("%d bytes between peers were delayed, but replication takes at least %d", bytes, least)
	}
	roundTrip := 2 * (now.Held - before.Held) / time.Duration(max(now.Chunks-before.Chunks, 1))
	return append(values, value{section: sectionCloud, name: "mean delay of a round trip between peers", unit: "ms", value: 1000 * roundTrip.Seconds()}), nil
}

// addDelays starts the helper, and makes the nodes advertise its relays. They still listen on their usual ports.
func (s *servers) addDelays(helper []string, d delay.Delays) (err error) {
	var peers, members []string
	for i := range s.opts.Nodes {
		peers = append(peers, fmt.Sprintf("127.0.0.1:%d", s.opts.BasePort+2*i+1))
	}
	if s.delays, err = delay.Start(helper, d, peers); err != nil {
		return err
	}
	// A local cluster gives all nodes the same flags, so a script adds the one that differs.
	script := "#!/bin/sh\ncase $1 in\n"
	for i, relay := range s.delays.Relays {
		members = append(members, fmt.Sprintf("n%d=http://%s", i+1, relay))
		script += fmt.Sprintf("--name=n%d) relay=%s ;;\n", i+1, relay)
	}
	script += `esac
exec "$BENCH_SERVER" "$@" --initial-advertise-peer-urls=http://$relay --initial-cluster=` + strings.Join(members, ",") + "\n"
	s.opts.Env = append([]string{"BENCH_SERVER=" + s.opts.Binary}, s.opts.Env...)
	s.opts.Binary = filepath.Join(s.dir, "server.sh")
	return os.WriteFile(s.opts.Binary, []byte(script), 0o700)
}
