package leasesvc

import (
	"testing"
	"time"

	"braid/mvcc"
	"braid/region/regionpb"
)

const outageRegion, outageTerm, outageLease = 2, 1, 7

// probingCore leads a region with one lease, which was granted at time 0.
func probingCore(ttl int64) *Core {
	c := New(Options{Probes: true})
	c.Elected(outageRegion, outageTerm, mvcc.Span{}, 0)
	c.Lead(outageRegion, outageTerm)
	c.LoadedAll(outageRegion, outageTerm)
	c.Changed(outageRegion, outageLease, &regionpb.LeaseRecord{Grant: 1, TTL: ttl}, 0)
	return c
}

// firstAction runs the timers from a time on, with pd responding at once unless it is down. It returns in a new term.
func firstAction(c *Core, from time.Duration, down func(time.Duration) bool) (time.Duration, Action) {
	open, term := false, uint64(1)
	for now := from; now < time.Hour; now += 100 * time.Millisecond {
		if down(now) {
			term++
		}
		if open = open || c.Probe(now); open && !down(now) {
			open = false
			c.Probed(now, term)
		}
		if list := c.Tick(now, nil); len(list) > 0 {
			return now, list[0]
		}
	}
	return time.Hour, Action{}
}

func between(from, to time.Duration) func(time.Duration) bool {
	return func(now time.Duration) bool { return from <= now && now < to }
}

func TestOutageOfPD(t *testing.T) {
	const s = time.Second
	for _, tc := range []struct {
		name string
		ttl  int64
		down func(time.Duration) bool
		kind ActionKind
		want time.Duration
	}{
		{"none", 10, between(0, 0), Expire, 10 * s},
		{"beyond the deadline", 10, between(2*s, 27*s), Expire, 38 * s},
		{"ends just before the deadline", 10, between(2*s, 9*s), Expire, 20 * s},
		{"begins just before the deadline", 10, between(10*s-1, 30*s), Expire, 41 * s},
		{"short", 10, between(8*s, 11*s), Expire, 15 * s},
		{"stalls do not add up", 60, func(now time.Duration) bool { return now%(20*s) < 2*s }, Expire, 65 * s},
		{"no checkpoint counts it", 3600, between(200*s, 3000*s), Checkpoint, 3000*s + s/10},
	} {
		t.Run(tc.name, func(t *testing.T) {
			at, a := firstAction(probingCore(tc.ttl), 0, tc.down)
			if at != tc.want || a.Kind != tc.kind || a.Kind == Checkpoint && a.Remaining != tc.ttl {
				t.Errorf("at %v: %v; want kind %d at %v", at, &a, tc.kind, tc.want)
			}
		})
	}
}

// A holder cannot open a keep-alive stream while pd stalls, even if the stall causes no election.
func TestStallWithoutElectionExtendsLease(t *testing.T) {
	const end = 3500 * time.Millisecond
	c := probingCore(2)
	for _, p := range [][2]time.Duration{{time.Second / 2, time.Second / 2}, {time.Second * 3 / 2, end}, {end, end + time.Millisecond}} {
		if c.probe.open, c.probe.sent = true, p[0]; len(c.Tick(p[0], nil)) > 0 {
			t.Fatalf("the lease expired at %v", p[0])
		}
		c.Probed(p[1], 1)
	}
	if actions := c.Tick(end+time.Second, nil); len(actions) > 0 {
		t.Errorf("the stall ended with %v", &actions[0])
	}
}

// With a round trip of 0.4 s, a healthy pd takes 1.6 to 2.4 s for a probe.
func TestDistantPDExtendsNoLease(t *testing.T) {
	for _, latency := range []time.Duration{1600 * time.Millisecond, 2400 * time.Millisecond} {
		const ttl = 3 * time.Second
		c := probingCore(int64(ttl / time.Second))
		c.Probe(time.Second)
		c.Probed(time.Second, 1)
		for sent := 2 * time.Second; len(c.Tick(sent, nil)) == 0; sent += latency {
			if sent >= ttl+latency {
				t.Fatalf("latency %v: no expiry at %v, after a probe that was sent past the deadline", latency, sent)
			}
			c.Probe(sent)
			c.Probed(sent+latency, 1)
		}
	}
}

// An overloaded pd responds to every probe late. Only the lease that is renewed outlasts that.
func TestSlowPDDelaysExpiryOnly(t *testing.T) {
	const renewed, latency = outageLease + 1, 3500 * time.Millisecond
	c := probingCore(3)
	c.Changed(outageRegion, renewed, &regionpb.LeaseRecord{Grant: 1, TTL: 3}, 0)
	var expired []int64
	for now := time.Second; now < time.Minute; {
		if !c.Probe(now) {
			t.Fatalf("no probe at %v", now)
		}
		now += latency
		c.Probed(now, 1)
		for _, a := range c.Tick(now, nil) {
			expired = append(expired, a.ID)
		}
		c.Confirmed(outageRegion, outageTerm, now)
		if out, _, _ := c.Renew(outageRegion, renewed, now); out != Renewed {
			t.Fatalf("at %v the renewal has outcome %d", now, out)
		}
	}
	if len(expired) != 1 || expired[0] != outageLease {
		t.Errorf("leases %v expired, want only %d", expired, outageLease)
	}
}

// An expiry that has failed may still take effect.
func TestOutageRevivesNoExpiredLease(t *testing.T) {
	c := probingCore(10)
	at, expiry := firstAction(c, 0, between(0, 0))
	c.Ended(expiry, at)
	c.Probe(at + time.Second)
	c.Probed(time.Minute, 2)
	c.Confirmed(outageRegion, outageTerm, time.Minute)
	if out, _, _ := c.Renew(outageRegion, outageLease, time.Minute); out != Wait {
		t.Errorf("the renewal has outcome %d", out)
	}
}

func TestOutageAcrossHandover(t *testing.T) {
	for _, tc := range []struct {
		name             string
		resigned, loaded time.Duration
		want             time.Duration
	}{
		{"the old leader has noticed", 9 * time.Second, 9 * time.Second, 20 * time.Second},
		{"the new leader starts after it", 2 * time.Second, 9 * time.Second, 20 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old, next := probingCore(10), New(Options{Probes: true})
			old.Probe(2 * time.Second)
			old.Resigned(outageRegion, true, tc.resigned)
			next.Elected(outageRegion, outageTerm+1, mvcc.Span{}, 1)
			if o, _ := old.Handover(&regionpb.Predecessor{Region: outageRegion, Term: outageTerm}); o != nil {
				page, _ := o.Page(mvcc.Span{}, 0, 1, tc.resigned)
				next.Inherit(outageRegion, outageTerm+1, page, tc.resigned)
			}
			next.Inherited(outageRegion, outageTerm+1)
			next.Lead(outageRegion, outageTerm+1)
			next.Loaded(outageRegion, outageTerm+1, outageLease, &regionpb.LeaseRecord{Grant: 1, TTL: 10}, tc.loaded)
			if at, _ := firstAction(next, tc.loaded, between(0, 0)); at != tc.want {
				t.Errorf("the lease expires at %v, want %v", at, tc.want)
			}
		})
	}
}
