package resources

import (
	"math"
	"testing"
	"testing/fstest"
	"time"
)

func TestCPUQuotaFollowsAResize(t *testing.T) {
	limit := &fstest.MapFile{Data: []byte("200000 100000")}
	root := fstest.MapFS{
		"proc/self/cgroup": {Data: []byte("0::/")}, "proc/self/mountinfo": {Data: []byte("30 1 0:2 / /cg rw - cgroup2 cgroup2 rw\n")}, "cg/cpu.max": limit,
	}
	now := time.Unix(1_800_000_000, 0)
	q, err := newCPUQuota(root, now)
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		text  string
		after time.Duration
		want  float64
	}{{"50000 100000", 0, 2}, {"50000 100000", quotaMaxAge, 0.5}, {"unreadable", quotaMaxAge, 0.5}, {"max 100000", quotaMaxAge, math.Inf(1)}} {
		limit.Data, now = []byte(step.text), now.Add(step.after)
		if got := q.at(now); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
