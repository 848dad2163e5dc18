package placement

import (
	"slices"
	"testing"
	"time"

	"braid/pd/pdpb/statspb"
	"braid/raftstore/raftid"
)

// checkedCluster is stores 1 to n, whose complaints arrive one sample later.
type checkedCluster struct {
	now        time.Duration
	checks     []SelfCheck
	complaints [][]raftid.StoreID
	roundTrip  func(a, b raftid.StoreID) time.Duration
	change     func(raftid.StoreID, *Sample) // may be nil
}

func newCheckedCluster(n int) *checkedCluster {
	return &checkedCluster{checks: slices.Repeat([]SelfCheck{{Rest: DefaultPolicy().Rest}}, n), complaints: make([][]raftid.StoreID, n), roundTrip: farStores(0)}
}

// farStores are at a distance from all others, which are a millisecond apart.
func farStores(distance time.Duration, far ...raftid.StoreID) func(a, b raftid.StoreID) time.Duration {
	return func(a, b raftid.StoreID) time.Duration {
		if slices.Contains(far, a) || slices.Contains(far, b) {
			return distance
		}
		return time.Millisecond
	}
}

// advance returns the stores that are on probation afterwards.
func (c *checkedCluster) advance(d time.Duration) (unfit []raftid.StoreID) {
	for end := c.now + d; c.now < end; c.now += time.Second {
		before := slices.Clone(c.complaints)
		for i := range c.checks {
			self, s := raftid.StoreID(i+1), Sample{}
			for j := range c.checks {
				if peer := raftid.StoreID(j + 1); peer != self {
					s.Peers = append(s.Peers, PeerPath{Store: peer, Alive: true, Heard: true, RoundTrip: c.roundTrip(self, peer), Complains: slices.Contains(before[j], self)})
				}
			}
			if c.change != nil {
				c.change(self, &s)
			}
			c.complaints[i] = c.checks[i].Observe(s, c.now)
		}
	}
	for i := range c.checks {
		if c.checks[i].Verdict(c.now) != nil {
			unfit = append(unfit, raftid.StoreID(i+1))
		}
	}
	return unfit
}

func TestSlowStores(t *testing.T) {
	type ids = []raftid.StoreID
	const far = 80 * time.Millisecond
	for _, tc := range []struct {
		name      string
		stores    int
		roundTrip func(a, b raftid.StoreID) time.Duration
		change    func(raftid.StoreID, *Sample)
		want      ids
	}{
		{"one of three is far", 3, farStores(far, 2), nil, ids{2}},
		{"two of five are far", 5, farStores(far, 2, 4), nil, ids{2, 4}},
		{"one of two is far", 2, farStores(far, 2), nil, nil},
		{"half are far", 4, farStores(far, 1, 2), nil, nil},
		{"all are far", 5, farStores(far, 1, 2, 3, 4, 5), nil, nil},
		{"one is in another zone", 3, farStores(15*time.Millisecond, 2), nil, nil},
		{"one path is slow", 3, func(a, b raftid.StoreID) time.Duration {
			return time.Millisecond + far*time.Duration(boolToInt(a+b == 3))
		}, nil, nil},
		{"nothing is measured", 3, func(a, b raftid.StoreID) time.Duration { return far * time.Duration(boolToInt(a == 2 || b == 2)) }, nil, nil},
		{"one fills its links", 3, farStores(far, 2), func(_ raftid.StoreID, s *Sample) { s.Peers[0].SendRate = 1 << 20 }, nil},
		{"one is short of CPU", 3, farStores(far, 2), func(_ raftid.StoreID, s *Sample) { s.CPU = 0.9 }, nil},
		{"one catches up", 3, farStores(far, 2), func(_ raftid.StoreID, s *Sample) { s.CatchingUp = true }, nil},
		{"one has stepped down", 3, farStores(0), func(id raftid.StoreID, s *Sample) { s.StepDowns = uint64(boolToInt(id == 3)) }, ids{3}},
	} {
		c := newCheckedCluster(tc.stores)
		c.roundTrip, c.change = tc.roundTrip, tc.change
		if got := c.advance(5 * time.Second); !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v are unfit, want %v", tc.name, got, tc.want)
		}
		if got := c.advance(50 * time.Second); !slices.Equal(got, tc.want) {
			t.Errorf("%s: later, %v are unfit", tc.name, got)
		}
	}
}

func TestDelayThatSpreadsBlamesNobody(t *testing.T) {
	c := newCheckedCluster(3)
	c.roundTrip = farStores(time.Second, 1)
	c.advance((slowSamples - 1) * time.Second)
	c.roundTrip = farStores(time.Second, 1, 2, 3)
	if got := c.advance(10 * time.Second); got != nil {
		t.Errorf("%v are unfit", got)
	}
}

func TestFarStoreStaysOnProbationUnderLoad(t *testing.T) {
	c := newCheckedCluster(3)
	c.roundTrip = farStores(time.Second, 1)
	c.advance(5 * time.Second)
	c.change = func(_ raftid.StoreID, s *Sample) { s.CPU = 1 }
	for range 3600 {
		if c.advance(time.Second) == nil {
			t.Fatalf("it may lead after %v", c.now)
		}
	}
	c.roundTrip = farStores(0)
	if got := c.advance(62 * time.Second); got != nil {
		t.Errorf("%v are unfit a minute after the fault", got)
	}
}

// A narrow link shows only while its store leads.
func TestProbationOfANarrowStoreGrows(t *testing.T) {
	c := newCheckedCluster(3)
	var led time.Duration
	for c.now < 2*time.Hour {
		leads := c.advance(time.Second) == nil
		c.roundTrip = farStores(0)
		if leads {
			c.roundTrip = farStores(time.Second, 1)
			led += time.Duration(boolToInt(c.now > time.Hour)) * time.Second
		}
	}
	if led == 0 || led > 40*time.Second {
		t.Errorf("it has led for %v of the second hour", led)
	}
}

func TestStoreAdoptsTheSchedulersVerdict(t *testing.T) {
	c := newCheckedCluster(3)
	c.checks[0].Adopt(&statspb.Unfitness{SecondsLeft: 120}, c.now)
	c.checks[0].Adopt(nil, c.now)
	if c.advance(119*time.Second) == nil || c.advance(time.Second) != nil {
		t.Error("the probation has not lasted two minutes")
	}
}
