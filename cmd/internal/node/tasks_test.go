package node

import "testing"

func TestNoTaskStartsAfterClose(t *testing.T) {
	var group tasks
	ran := false
	group.Go(func() { ran = true })
	if group.Close(); !ran {
		t.Error("Close did not wait for a task")
	}
	group.Go(func() { t.Error("a task started after Close") })
	group.Close()
}
