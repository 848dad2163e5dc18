package process

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// pageView is part of what the status page shows. The browser tests check how it is drawn.
type pageView struct {
	StandbyNotice string
	Nodes         []struct {
		ID, Name, Health string
		DownSince        time.Time
		Figures          struct{ RequestsPerSecond float64 }
	}
	Columns []struct {
		Bytes, NoQuorum int
		NoQuorumSeconds float64
	}
	Rows []struct {
		Load     float64
		Replicas []struct{ Node string }
	}
	Heat struct {
		PeriodSeconds float64
		Periods       [][]float64
	}
	Time time.Time
}

func awaitView(t *testing.T, n *proc.Node, ready func(*pageView) bool) (v *pageView) {
	t.Helper()
	tc.Bounds{Timeout: waitMax, Interval: 100 * time.Millisecond}.Eventually(t, "the page", func(ctx context.Context) error {
		page := tc.Value(tc.Fetch(ctx, nil, n.ClientURL()+"/status/view"))(t)
		if v = new(pageView); json.Unmarshal([]byte(page), v) != nil || !ready(v) {
			return fmt.Errorf("the view is %+v", v)
		}
		return nil
	})
	return v
}

func TestPageDescribesAStandby(t *testing.T) {
	t.Parallel()
	source := startBraid(t)
	standby := startBraid(t, "--standby-of", source.ClientURL())
	awaitOutput(t, "following", "standby", "status", "--endpoints", standby.Endpoint())
	first := func(*pageView) bool { return true }
	if notice := awaitView(t, standby, first).StandbyNotice; !strings.Contains(notice, source.ClientURL()) || !strings.Contains(notice, "refuses writes") {
		t.Errorf("the standby's notice is %q", notice)
	}
	if notice := awaitView(t, source, first).StandbyNotice; notice != "" {
		t.Errorf("the source's notice is %q", notice)
	}
}

func TestPageDescribesAnOutage(t *testing.T) {
	t.Parallel()
	if !isBraid(t) {
		t.Skip("etcd has no status page")
	}
	c := cluster(t, 5, "--region-replicas=3")
	mustBraid(t, "scheduler", "pause", "--command-timeout=1m", "--endpoints", c.Nodes[0].Endpoint())
	cl := client(t, c.Nodes[0].Endpoint())
	var writer sync.WaitGroup
	t.Cleanup(writer.Wait)
	writer.Go(func() { // to the first region
		for proc.Wait(t.Context(), 20*time.Millisecond) == nil {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			_, _ = cl.Put(ctx, "a", "value") // fails after the kill
			cancel()
		}
	})
	before := awaitView(t, c.Nodes[0], func(v *pageView) bool { return v.Rows[0].Load > 0 })
	killed, victims := time.Now().Truncate(time.Millisecond), []int{}
	for i, n := range before.Nodes {
		if i > 0 && len(victims) < 2 && slices.ContainsFunc(before.Rows[0].Replicas, func(r struct{ Node string }) bool { return r.Node == n.ID }) {
			victims = append(victims, i)
			tc.Must(t, c.Nodes[i].Kill())
		}
	}
	first := awaitView(t, c.Nodes[0], func(v *pageView) bool {
		return !slices.ContainsFunc(victims, func(i int) bool { return v.Nodes[i].Health != "down" })
	})
	// The newest period then ends after the survivor has given up on its leader.
	v := awaitView(t, c.Nodes[0], func(v *pageView) bool { return v.Time.Sub(first.Time).Seconds() > v.Heat.PeriodSeconds+1 })
	load := v.Rows[0].Load
	if newest := v.Heat.Periods[0]; newest != nil { // nil if no region had load
		load += newest[0]
	}
	for i, n := range v.Nodes {
		if known := !n.DownSince.Before(killed) && n.DownSince.Before(v.Time); known != slices.Contains(victims, i) {
			t.Errorf("%s is %s since %v; the kill was at %v", n.Name, n.Health, n.DownSince, killed)
		}
		load += n.Figures.RequestsPerSecond
	}
	if load > 0 {
		t.Errorf("a region without a quorum has load: %+v", v)
	}
	if column := v.Columns[0]; column.NoQuorum != 1 || column.Bytes != 0 || column.NoQuorumSeconds <= 0 {
		t.Errorf("the dead region's column is %+v", column)
	}
}
