package compare

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/tools/bench/render"
	"braid/cmd/internal/tools/cluster"
)

func TestUsageOfAProcess(t *testing.T) {
	s := &servers{state: &cluster.State{Nodes: make([]cluster.Node, 1)}}
	s.state.Nodes[0].Process.PID = os.Getpid()
	used, err := s.costOf(func() error {
		for began, _ := processCPU(os.Getpid()); ; {
			if now, err := processCPU(os.Getpid()); err != nil || now-began >= 30*time.Millisecond {
				return err
			}
		}
	})
	if err != nil || used.cpu < 30*time.Millisecond || used.nodeCPU[0] != used.cpu || used.generatorCPU <= 0 {
		t.Errorf("%+v, %v", used, err)
	}
	if u, err := s.usage(); err != nil || u.anonymous < 1 || u.rss < u.anonymous || u.peakRSS < 1 || u.machineSeconds <= u.stolenSeconds {
		t.Errorf("%+v, %v", u, err)
	}
	s.state.Nodes[0].Process.PID = -1
	if _, err := s.usage(); err == nil {
		t.Error("a missing process was inspected")
	}
	if _, err := deviceWritten("/proc"); err == nil {
		t.Error("/proc is on a block device")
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
