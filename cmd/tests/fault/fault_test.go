package fault

import (
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/control"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

func threeNodes() *Runner {
	return &Runner{Mover: control.Mover{Cluster: &proc.Cluster{Nodes: make([]*proc.Node, 3)}}}
}

func TestScopes(t *testing.T) {
	for name, c := range map[string]struct {
		scope Scope
		want  []way
	}{
		"everywhere": {Everywhere, []way{{0, 1}, {0, 2}, {1, 0}, {1, 2}, {2, 0}, {2, 1}}},
		"outbound":   {Outbound, []way{{1, 0}, {1, 2}}},
		"inbound":    {Inbound, []way{{0, 1}, {2, 1}}},
		"around":     {Around, []way{{0, 1}, {1, 0}, {1, 2}, {2, 1}}},
		"to peer":    {ToPeer, []way{{1, 2}}},
		"between":    {Between, []way{{1, 2}, {2, 1}}},
	} {
		if got := threeNodes().ways(c.scope, Victims{Node: 1, Peer: 2}); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// Without a mesh, only cuts are possible, and a delay must not silently become one.
func TestUnmetNeedIsAnError(t *testing.T) {
	r := threeNodes()
	r.Net = &netns.Net{}
	for field, f := range map[string]Fault{"Mesh": Links(Around, Far), "Volumes": FullDisk, "Disks": PowerCuts(true), "Retire": Replace} {
		err := r.Apply(t.Context(), f, Victims{})
		if err == nil || !strings.Contains(err.Error(), "Runner."+field) {
			t.Errorf("without %s: got %v", field, err)
		}
	}
}
