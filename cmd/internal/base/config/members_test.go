package config

import (
	"strings"
	"testing"
)

func TestMembershipFlags(t *testing.T) {
	type settings struct {
		replicas, learners int
		lax, hold          bool
	}
	for args, want := range map[string]settings{
		"":                                     {replicas: 5, learners: 1},
		"--region-replicas=3 --max-learners=0": {replicas: 3},
		"--region-replicas=7 --max-learners=4 --strict-reconfig-check=false --hold-cluster-version": {7, 4, true, true},
	} {
		p, err := Parse(strings.Fields(args), nil)
		if err != nil {
			t.Fatal(err)
		}
		c := p.Config
		got := settings{c.RegionReplicas, c.MaxLearners(), c.DisableStrictReconfigCheck, c.HoldClusterVersion}
		if err := c.Validate(); err != nil || got != want {
			t.Errorf("%q: got %+v, %v; want %+v", args, got, err, want)
		}
	}
	for _, r := range []int{1, 4, 9} {
		c := Default()
		c.RegionReplicas = r
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "must be 3, 5 or 7") {
			t.Errorf("%d replicas: %v", r, err)
		}
	}
}
