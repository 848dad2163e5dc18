package clustersize

import "testing"

func holding(voters, regionBytes, keys uint64) Member {
	return Member{Voters: voters, RegionBytes: regionBytes, Keys: &keys, Logical: new(keys << 10), Physical: new(uint64(1 << 20))}
}

func TestSize(t *testing.T) {
	// Two regions have 900 and 100 keys. The first is on members 1 to 3, and the second on 2 to 4.
	first, both, second := holding(1, 900, 900), holding(2, 1000, 1000), holding(1, 100, 100)
	learner, receiver, old := holding(0, 0, 300), holding(1, 100, 130), holding(2, 1000, 1000)
	learner.Learners, receiver.Learners, old.Keys = 2, 1, nil
	for name, c := range map[string]struct {
		members []Member
		want    string
	}{
		"all respond": {[]Member{first, both, both, second, holding(0, 0, 0)},
			"1,000 key(s) and 1000 KiB logical, in one copy; 5.0 MiB physical on all members"},
		"a learner catches up": {[]Member{first, both, both, second, learner},
			"1,000 key(s) and 1000 KiB logical, in one copy; 5.0 MiB physical on all members"},
		"a voter receives a copy": {[]Member{first, both, both, receiver},
			"about 1,010 key(s) and about 1010 KiB logical, in one copy; 4.0 MiB physical on all members"},
		"a region lacks a voter": {[]Member{first, both, both},
			"about 1,160 key(s) and about 1.1 MiB logical, in one copy; 3.0 MiB physical on all members"},
		"one is down": {[]Member{{Voters: 1, RegionBytes: 900}, both, both, second},
			"about 1,000 key(s) and about 1000 KiB logical, in one copy; 3.0 MiB physical on all members but 1 that did not respond"},
		"one is down, without the scheduler": {[]Member{{Voters: 2}, holding(2, 0, 1000), holding(2, 0, 1000)},
			"about 1,000 key(s) and about 1000 KiB logical, in one copy; 2.0 MiB physical on all members but 1 that did not respond"},
		"one reports no keys": {[]Member{first, both, old, second},
			"about 1,000 key(s) and about 1000 KiB logical, in one copy; 4.0 MiB physical on all members"},
		"only an empty member responds": {[]Member{{Voters: 2}, holding(0, 0, 0)},
			"an unknown number of keys and an unknown logical size, in one copy; 1.0 MiB physical on all members but 1 that did not respond"},
	} {
		if got, want := Of(c.members, 2).Line(), "cluster size: "+c.want+"\n"; got != want {
			t.Errorf("%s:\n got %swant %s", name, got, want)
		}
	}
}
