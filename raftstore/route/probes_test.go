package route

import (
	"math/rand/v2"
	"testing"
)

// A pair's time passes in steps, so that ticks, probes and calls have phases of their own.
const (
	tickSteps   = 25
	probeSteps  = probeTicks * tickSteps
	secondSteps = 8 * tickSteps
)

// end is one store of a pair. It uses its table as the transport does.
type end struct {
	*Table
	callEvery             int  // steps; 0 for no calls
	frameEvery            int  // likewise, for messages without a response
	lost                  bool // what it sends does not arrive
	tickPhase, probePhase int
	overhead              int // probes, pings and their responses
}

type pair struct {
	ends    [2]*end
	rng     *rand.Rand
	now     int
	delay   int // steps each way, without jitter
	pending map[int][]func()
}

func newPair(seed uint64) *pair {
	p := &pair{rng: rand.New(rand.NewPCG(seed, 0)), delay: 1, pending: map[int][]func(){}}
	for i, table := range newMesh(2).tables {
		p.ends[i] = &end{Table: table, tickPhase: p.rng.IntN(tickSteps), probePhase: p.rng.IntN(probeSteps)}
	}
	return p
}

func (p *pair) send(from int, arrive func()) {
	if !p.ends[from].lost {
		at := p.now + p.delay + p.rng.IntN(2)
		p.pending[at] = append(p.pending[at], arrive)
	}
}

func (p *pair) probe(i int) {
	a, b := p.ends[i], p.ends[1-i]
	twoWay := a.Works(id(1-i), Direct)
	acknowledges := a.Acknowledges(id(1 - i))
	respond := a.NeedsResponse(id(1 - i))
	a.overhead++
	p.send(i, func() {
		if respond {
			b.overhead++
			p.send(1-i, func() { a.Probed(id(1-i), Outgoing, nil) })
		}
		if twoWay {
			b.Probed(id(i), Incoming, nil)
		}
		b.Acknowledged(id(i), acknowledges)
	})
}

func (p *pair) ping(i int) {
	a, sent := p.ends[i], p.now
	a.overhead++
	p.send(i, func() {
		p.ends[1-i].overhead++
		p.send(1-i, func() {
			a.Responded(id(1 - i))
			if p.now-sent > tickSteps {
				a.Slow(id(1 - i))
			}
		})
	})
}

func (p *pair) use(i int) {
	if p.ends[i].Used(id(1 - i)) {
		p.probe(i)
	}
}

func (p *pair) step() {
	p.now++
	for _, arrive := range p.pending[p.now] {
		arrive()
	}
	delete(p.pending, p.now)
	for i, e := range p.ends {
		if p.now%tickSteps == e.tickPhase {
			e.Tick()
			if e.Late(id(1 - i)) {
				p.probe(i)
				p.ping(i)
			}
		}
		if p.now%probeSteps == e.probePhase {
			p.probe(i)
			if e.TakePing(id(1 - i)) {
				p.ping(i)
			}
		}
		if e.frameEvery > 0 && p.now%e.frameEvery == 0 {
			p.use(i)
		}
		if e.callEvery > 0 && p.now%e.callEvery == 0 {
			p.use(i)
			p.send(i, func() { p.send(1-i, func() { e.Answered(id(1 - i)) }) })
		}
	}
}

func (p *pair) settle() {
	for range 2*steadyTicks*tickSteps + p.rng.IntN(pingTicks*tickSteps) {
		p.step()
	}
}

// runHealthy fails the test if a store suspects its link.
func (p *pair) runHealthy(t *testing.T, seed uint64, steps int) {
	t.Helper()
	for range steps {
		p.step()
		for i, e := range p.ends {
			if !e.Works(id(1-i), Direct) {
				t.Fatalf("seed %d: store %d suspects a healthy link at step %d", seed, i, p.now)
			}
		}
	}
}

// stepsToSuspect loses what store i sends from now on, and waits until it suspects its link.
func (p *pair) stepsToSuspect(i int) (steps int) {
	p.ends[i].lost = true
	for ; p.ends[i].Works(id(1-i), Direct) && steps < 10*secondSteps; steps++ {
		p.step()
	}
	return steps
}

func TestProbingCost(t *testing.T) {
	const seeds, seconds = 20, 10
	for name, c := range map[string]struct {
		setup    func(e *end)
		min, max float64 // messages per store and second
	}{
		"idle":         {func(*end) {}, 4, 4.6},
		"steady calls": {func(e *end) { e.callEvery = 1 }, 9.6, 10.2},
		"busy with calls": {func(e *end) {
			e.callEvery = 1
			e.SetPeerBusy(id(0), true)
			e.SetPeerBusy(id(1), true)
		}, 4, 5},
		"only frames": {func(e *end) { e.frameEvery = 5 }, 9.6, 10.2},
	} {
		messages := 0
		for seed := range uint64(seeds) {
			p := newPair(seed)
			c.setup(p.ends[0])
			c.setup(p.ends[1])
			p.settle()
			p.ends[0].overhead, p.ends[1].overhead = 0, 0
			p.runHealthy(t, seed, seconds*secondSteps)
			messages += p.ends[0].overhead + p.ends[1].overhead
		}
		if rate := float64(messages) / 2 / seeds / seconds; rate < c.min || rate > c.max {
			t.Errorf("%s: %.2f messages a second, want %v to %v", name, rate, c.min, c.max)
		}
	}
}

func TestChangingLoadRaisesNoSuspicion(t *testing.T) {
	for seed := range uint64(100) {
		p := newPair(seed)
		p.delay = 1 + p.rng.IntN(2*tickSteps) // round trips of up to half a second
		p.settle()
		for range 8 {
			e := p.ends[p.rng.IntN(2)]
			e.callEvery = p.rng.IntN(2) * p.rng.IntN(3*probeSteps)
			e.frameEvery = p.rng.IntN(2) * p.rng.IntN(3*probeSteps)
			p.runHealthy(t, seed, p.rng.IntN(8*secondSteps))
		}
	}
}

// The peer's probes go on arriving, and may acknowledge what was sent before the failure.
func TestOneWayLossIsNoticedInTime(t *testing.T) {
	const (
		inFlight    = 4 // steps of a round trip
		fullProbing = (SuspectTicks+1)*tickSteps + inFlight
	)
	for name, c := range map[string]struct {
		before, after func(e *end)
		want          int
	}{
		"calls":                 {func(e *end) { e.callEvery = 3 }, func(*end) {}, fullProbing},
		"frames":                {func(e *end) { e.frameEvery = secondSteps }, func(*end) {}, fullProbing},
		"first call after idle": {func(*end) {}, func(e *end) { e.callEvery = 1 }, fullProbing},
		"idle":                  {func(*end) {}, func(*end) {}, fullProbing + (probeTicks+1)*tickSteps},
	} {
		for seed := range uint64(100) {
			p := newPair(seed)
			c.before(p.ends[0])
			p.settle()
			c.after(p.ends[0])
			if steps := p.stepsToSuspect(0); steps > c.want {
				t.Errorf("%s, seed %d: suspected after %d steps, want at most %d", name, seed, steps, c.want)
			}
		}
	}
}

func TestLateProbeRestoresFullProbing(t *testing.T) {
	p := newPair(1)
	p.settle()
	a := p.ends[0]
	if a.NeedsResponse(id(1)) {
		t.Fatal("an idle, steady link needs responses")
	}
	for !a.Late(id(1)) {
		a.Tick()
	}
	for range steadyTicks - 1 {
		a.Probed(id(1), Outgoing, nil)
		a.Acknowledged(id(1), true)
		a.Tick()
		if !a.NeedsResponse(id(1)) || !a.TakePing(id(1)) {
			t.Fatal("probing was reduced soon after a late probe")
		}
	}
}
