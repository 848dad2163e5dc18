package compare

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/tools/bench/render"
	"braid/cmd/internal/tools/cluster"
)

func TestSystemsTakeTurnsAtEachStageAndRestartLast(t *testing.T) {
	r := &turns{Options: &Options{Rounds: 2}}
	for _, st := range suites[Summary] {
		if st.name == "puts" || st.name == "gets" || st.name == "start" {
			r.stages = append(r.stages, st)
		}
	}
	var got []string
	r.runRounds(t.Context(), []System{{Name: "a"}, {Name: "b"}}, func(_ context.Context, sys System, stages []stage, _ int) error {
		for _, st := range stages {
			got = append(got, st.name+":"+sys.Name)
		}
		return nil
	})
	if want := "puts:a puts:b gets:a gets:b puts:b puts:a gets:b gets:a start:a start:b start:b start:a"; strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestDeviceReadsStayWithTheirRounds(t *testing.T) {
	table := &Table{}
	for system, rounds := range map[string][]deviceReads{
		Multi: {{}, {30 * mib, 10 * time.Second}, {0, time.Second}},
		Etcd:  {{10 * mib, 10 * time.Second}, {4096, time.Millisecond}, {0, time.Second}},
	} {
		for _, reads := range rounds {
			table.add(3, "gets", system, value{name: "rate", section: sectionUncached, value: 100, reads: reads})
		}
	}
	got, err := json.Marshal(table.Rows[0].DeviceReadBytes)
	if want := `{"etcd":[10485760,4096,0],"multi":[null,31457280,0]}`; err != nil || string(got) != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
	var page strings.Builder
	if err := render.Markdown(&page, table); err != nil || !strings.Contains(page.String(), "| 100 (100–100) ‡ | 100 (100–100) |") || !strings.Contains(page.String(), "- ‡ ") {
		t.Errorf("%v\n%s", err, &page)
	}
}

func TestReadsOfAMissingProcessAreUnknown(t *testing.T) {
	if _, err := os.Stat("/proc/self/io"); err != nil {
		t.Skip("the kernel does not count reads")
	}
	s := &servers{state: &cluster.State{Nodes: make([]cluster.Node, 1)}, endedReads: 1 << 50}
	s.state.Nodes[0].Process.PID = os.Getpid()
	before := s.readCounter()
	if before.at.IsZero() || before.bytes < s.endedReads {
		t.Errorf("%+v", before)
	}
	s.state.Nodes[0].Process.PID = -1
	if reads := s.readCounter().since(before); reads != (deviceReads{}) {
		t.Errorf("%+v", reads)
	}
}
