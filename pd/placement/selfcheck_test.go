package placement

import (
	"testing"
	"time"

	"braid/pd/pdpb/statspb"
)

func TestSelfCheckOfTheReleasedAPI(t *testing.T) {
	c := SelfCheck{Rest: DefaultPolicy().Rest}
	if u := c.Verdict(0); u != nil {
		t.Errorf("a new check has the verdict %v", u)
	}
	c.Observe(Sample{StepDowns: 1}, 0)
	if u := c.Verdict(0); u.GetCause() != statspb.Unfitness_BLOCKED || u.SecondsLeft != 60 {
		t.Errorf("after a step-down, the verdict is %v", u)
	}
	c.Adopt(&statspb.Unfitness{SecondsLeft: 120}, 0)
	c.Adopt(nil, 0)
	if c.Verdict(119*time.Second) == nil || c.Verdict(120*time.Second) != nil {
		t.Error("the adopted verdict has not lasted two minutes")
	}
}
