package statefulset

import "testing"

func TestNextPod(t *testing.T) {
	var (
		old       = podState{outdated: true, available: true}
		oldDown   = podState{outdated: true}
		fresh     = podState{available: true}
		freshDown = podState{}
	)
	for name, c := range map[string]struct {
		pods          []podState
		allowUnready  bool
		next, blocker int
	}{
		"the highest is ready":           {[]podState{old, old, fresh}, false, 1, -1},
		"the highest does not start":     {[]podState{old, old, freshDown}, false, 1, 2},
		"and another crashes":            {[]podState{old, oldDown, freshDown}, false, 1, 2},
		"even in a repair":               {[]podState{oldDown, oldDown, freshDown}, true, 1, 2},
		"a lower pod is down":            {[]podState{oldDown, old, fresh}, false, 1, 0},
		"a lower pod needs the repair":   {[]podState{oldDown, old, fresh}, true, 1, -1},
		"the next pod itself is down":    {[]podState{old, oldDown, fresh}, false, 1, -1},
		"an earlier updated pod is down": {[]podState{old, fresh, freshDown}, false, 0, 2},
		"the last one is starting":       {[]podState{freshDown, fresh, fresh}, true, -1, 0},
		"all are done":                   {[]podState{fresh, fresh, fresh}, false, -1, -1},
	} {
		if next, blocker := nextPod(c.pods, c.allowUnready); next != c.next || blocker != c.blocker {
			t.Errorf("%s: the next pod is %d and waits for %d, want %d and %d", name, next, blocker, c.next, c.blocker)
		}
	}
}
