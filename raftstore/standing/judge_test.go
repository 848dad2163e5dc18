package standing

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
)

const rest = 10 * time.Minute

var epoch = time.Unix(1_800_000_000, 0)

// judgedCluster is stores 1 to n, whose complaints arrive one sample later.
type judgedCluster struct {
	now        time.Duration
	judges     []*Judge
	complaints [][]raftid.StoreID
	roundTrip  func(a, b raftid.StoreID) time.Duration
	change     func(raftid.StoreID, *Facts) // may be nil
}

func newJudgedCluster(n int) *judgedCluster {
	c := &judgedCluster{complaints: make([][]raftid.StoreID, n), roundTrip: farStores(0)}
	for range n {
		c.judges = append(c.judges, NewJudge(Config{Rest: rest, ElectionTimeout: time.Second}, History{}, epoch))
	}
	return c
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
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

// advance returns the stores whose verdict has a cause afterwards.
func (c *judgedCluster) advance(d time.Duration) (lastChoices []raftid.StoreID) {
	for end := c.now + d; c.now < end; c.now += SampleInterval {
		before := slices.Clone(c.complaints)
		for i, judge := range c.judges {
			self, f := raftid.StoreID(i+1), Facts{}
			for j, other := range c.judges {
				if peer := raftid.StoreID(j + 1); peer != self {
					f.Peers = append(f.Peers, Peer{
						Store: peer, Alive: true, Heard: true, RoundTrip: c.roundTrip(self, peer), Complains: slices.Contains(before[j], self),
						ElectionTimeout: other.Claim(c.now).ElectionTimeout,
					})
				}
			}
			if c.change != nil {
				c.change(self, &f)
			}
			c.complaints[i] = judge.Observe(f, c.now)
		}
	}
	for i, judge := range c.judges {
		if judge.Verdict(c.now).Cause != NoCause {
			lastChoices = append(lastChoices, raftid.StoreID(i+1))
		}
	}
	return lastChoices
}

func TestSlowStores(t *testing.T) {
	type ids = []raftid.StoreID
	const far = 80 * time.Millisecond
	for _, tc := range []struct {
		name      string
		stores    int
		roundTrip func(a, b raftid.StoreID) time.Duration
		change    func(raftid.StoreID, *Facts)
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
		{"one fills its links", 3, farStores(far, 2), func(_ raftid.StoreID, s *Facts) { s.Peers[0].Rate = 1 << 20 }, nil},
		{"one is far and sends much", 3, farStores(far, 2), func(_ raftid.StoreID, s *Facts) {
			s.Peers[0].Rate, s.Peers[0].Shortest = 1<<20, s.Peers[0].RoundTrip*9/10
		}, ids{2}},
		{"one is short of CPU", 3, farStores(far, 2), func(_ raftid.StoreID, s *Facts) { s.CPU = 0.9 }, nil},
		{"one catches up", 3, farStores(far, 2), func(_ raftid.StoreID, s *Facts) { s.CatchingUp = true }, nil},
		{"one has stepped down", 3, farStores(0), func(id raftid.StoreID, s *Facts) { s.StepDowns = uint64(boolToInt(id == 3)) }, ids{3}},
	} {
		c := newJudgedCluster(tc.stores)
		c.roundTrip, c.change = tc.roundTrip, tc.change
		if got := c.advance(5 * time.Second); !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v are last choices, want %v", tc.name, got, tc.want)
		}
		if got := c.advance(50 * time.Second); !slices.Equal(got, tc.want) {
			t.Errorf("%s: later, %v are last choices", tc.name, got)
		}
	}
}

func TestDelayThatSpreadsBlamesNobody(t *testing.T) {
	c := newJudgedCluster(3)
	c.roundTrip = farStores(time.Second, 1)
	c.advance((slowSamples - 1) * time.Second)
	c.roundTrip = farStores(time.Second, 1, 2, 3)
	if got := c.advance(10 * time.Second); got != nil {
		t.Errorf("%v are last choices", got)
	}
}

func TestFarStoreStaysLastChoiceUnderLoad(t *testing.T) {
	c := newJudgedCluster(3)
	c.roundTrip = farStores(time.Second, 1)
	c.advance(5 * time.Second)
	c.change = func(_ raftid.StoreID, s *Facts) { s.CPU = 1 }
	for range 3600 {
		if c.advance(time.Second) == nil {
			t.Fatalf("it may lead after %v", c.now)
		}
	}
	c.roundTrip = farStores(0)
	if got := c.advance(62 * time.Second); got != nil {
		t.Errorf("%v are last choices a minute after the fault", got)
	}
}

// A narrow link shows only while its store leads.
func TestPenaltyOfANarrowStoreGrows(t *testing.T) {
	c := newJudgedCluster(3)
	var led time.Duration
	for c.now < 2*time.Hour {
		leads := c.advance(time.Second) == nil
		c.roundTrip = farStores(0)
		if leads {
			c.roundTrip = farStores(time.Second, 1)
			led += time.Duration(boolToInt(c.now > time.Hour)) * time.Second
		}
	}
	if led == 0 || led > 50*time.Second {
		t.Errorf("it has led for %v of the second hour", led)
	}
}

func TestCopyDoesNotProlongAnotherPenalty(t *testing.T) {
	c := newJudgedCluster(3)
	c.judges[0] = NewJudge(Config{Rest: rest}, History{Crashes: 2, LastCrash: epoch.Unix()}, epoch)
	c.roundTrip = farStores(time.Second, 1)
	c.change = func(_ raftid.StoreID, f *Facts) { f.Peers[0].Rate = 2 * lightRate }
	if got := c.advance(61 * time.Second); got != nil {
		t.Errorf("%v are last choices a minute after the crashes", got)
	}
}

func TestDeclaredMemberMayBeFar(t *testing.T) {
	c := newJudgedCluster(3)
	c.judges[0] = NewJudge(Config{Rest: rest, Declared: true}, History{}, epoch)
	c.roundTrip = farStores(time.Second, 1)
	c.advance(time.Minute)
	if v, claim := c.judges[0].Verdict(c.now), c.judges[0].Claim(c.now); v != (Verdict{Cause: Declared}) || claim != (Claim{Declared: true}) {
		t.Errorf("the verdict is %+v, and the claim %+v", v, claim)
	}
}

func TestLongElectionTimeout(t *testing.T) {
	for _, tc := range []struct {
		name     string
		timeouts []time.Duration // in milliseconds; zero until a claim has arrived
		want     []raftid.StoreID
	}{
		{"ten times", []time.Duration{1000, 10000, 1000}, []raftid.StoreID{2}},
		{"twice", []time.Duration{1000, 2000, 1000}, []raftid.StoreID{2}},
		{"a little longer", []time.Duration{1000, 1900, 1000}, nil},
		{"most have been given a longer one", []time.Duration{5000, 5000, 1000}, nil},
		{"two of five", []time.Duration{5000, 5000, 1000, 1000, 1000}, []raftid.StoreID{1, 2}},
		{"the others' are unknown", []time.Duration{0, 10000, 0}, nil},
		{"alone", []time.Duration{10000}, nil},
	} {
		c := newJudgedCluster(len(tc.timeouts))
		for i, timeout := range tc.timeouts {
			c.judges[i].cfg.ElectionTimeout = timeout * time.Millisecond
		}
		if got := c.advance(time.Second); !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v are last choices, want %v", tc.name, got, tc.want)
		}
	}
}

func TestPenaltyForCrashes(t *testing.T) {
	// A run lasts for so long, and is negative if it ends by a planned stop.
	const crash, stop = time.Second, -time.Second
	for _, tc := range []struct {
		name string
		runs []time.Duration
		want time.Duration
	}{
		{"the first start, or the first after an upgrade", nil, 0},
		{"a loop of planned restarts", slices.Repeat([]time.Duration{stop}, 20), 0},
		{"one crash", []time.Duration{crash}, 0},
		{"one crash among planned restarts", []time.Duration{stop, crash, stop, stop}, 0},
		{"two crashes", []time.Duration{crash, crash}, time.Minute},
		{"a planned restart after two crashes", []time.Duration{crash, crash, 20 * stop}, 40 * time.Second},
		{"three crashes", []time.Duration{crash, crash, crash}, 2 * time.Minute},
		{"a loop of crashes", slices.Repeat([]time.Duration{crash}, 100), 8 * time.Minute},
		{"two crashes far apart", []time.Duration{crash, CrashWindow}, 0},
	} {
		now := epoch
		h := History{}.Start(now)
		for _, run := range tc.runs {
			if run < 0 {
				h = h.Stop(0)
			}
			now = now.Add(run.Abs())
			h = h.Start(now)
		}
		if v := NewJudge(Config{Rest: rest}, h, now).Verdict(0); v.Left != tc.want || (v.Cause == Crashes) != (tc.want > 0) {
			t.Errorf("%s: the verdict is %+v, want a penalty of %v", tc.name, v, tc.want)
		}
	}
}

func TestClockThatWasSetBackProlongsNoPenalty(t *testing.T) {
	h := History{Crashes: 5, LastCrash: epoch.Unix()}
	if v := NewJudge(Config{Rest: rest}, h, epoch.Add(-24*time.Hour)).Verdict(0); v.Cause != NoCause {
		t.Errorf("the verdict is %+v", v)
	}
}
