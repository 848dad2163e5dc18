package diskspace

import (
	"testing"
	"time"
)

func TestHoldRewrite(t *testing.T) {
	if !HoldRewrite(time.Second, 1<<30, false) {
		t.Error("a large store is rewritten during a rebalance")
	}
	for name, held := range map[string]bool{
		"after the rebalance": HoldRewrite(time.Minute, 1<<30, false),
		"in a small store":    HoldRewrite(time.Second, 1<<20, false),
		"on a filling disk":   HoldRewrite(time.Second, 1<<30, true),
	} {
		if held {
			t.Errorf("the rewrite waits %s", name)
		}
	}
}
