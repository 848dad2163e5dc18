package host

import (
	"testing"

	"braid/pd/pdpb"
)

func TestOrphanLog(t *testing.T) {
	left, right := halves()
	for _, c := range []struct {
		name  string
		child []pdpb.Descriptor // in the directory after each restart
		kept  bool
	}{
		{"listed", []pdpb.Descriptor{right}, true},
		{"removed", []pdpb.Descriptor{departed(right)}, false},
		{"taken over, then an old directory", []pdpb.Descriptor{returned(right), departed(right)}, true},
		{"taken over, then removed", []pdpb.Descriptor{returned(right), departed(returned(right))}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newTestStore(t, Config{})
			s.fill()
			s.settle(s.split()) // the child's log is synced, its state is not flushed
			for _, child := range c.child {
				s.crash()
				s.settle(departed(left), child)
			}
			if kept := s.disk.Log(childID).DurableIndex() > 0; kept != c.kept {
				t.Errorf("log kept: %v, want %v", kept, c.kept)
			}
			if got := s.state(); !c.kept && got != "[]" {
				t.Errorf("left behind: %s", got)
			}
		})
	}
}
