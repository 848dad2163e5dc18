package background

import (
	"math"
	"testing"
	"time"
)

// model runs one job of endless work on a share, beside clients that use a fixed number of cores.
type model struct {
	share
	foreground float64
	urgency    Urgency
	late       time.Duration // of every wake-up
	sync       time.Duration // the time of a WAL sync, of which there is one for each slice

	now, cpuUsed, sampledAt time.Duration
}

func newModel(cpus, foreground float64, u Urgency) *model {
	return &model{share: newShare(cpus, 0), foreground: foreground, urgency: u, sync: time.Millisecond}
}

func (m *model) advance(d time.Duration) {
	m.now += d
	m.cpuUsed += time.Duration(m.foreground * float64(d))
}

// run returns the cores that the job has got.
func (m *model) run(period time.Duration) float64 {
	var worked time.Duration
	began := m.now
	for m.now < began+period {
		m.advance(slice)
		worked, m.cpuUsed = worked+slice, m.cpuUsed+slice
		m.observeSync(m.now, m.sync)
		if m.now-m.sampledAt >= sampleEvery {
			m.adjust(m.now, m.now-m.sampledAt, m.cpuUsed, m.cpus)
			m.sampledAt = m.now
		}
		if wait := m.charge(m.now, slice, m.cpuUsed, m.urgency); wait > 0 {
			m.advance(wait + m.late)
			m.observeWakeUp(m.late)
		}
	}
	return worked.Seconds() / (m.now - began).Seconds()
}

func checkCores(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/10 {
		t.Errorf("%s: the work gets %.4f cores, want %.4f", what, got, want)
	}
}

func TestShareSettles(t *testing.T) {
	for _, c := range []struct {
		name             string
		cpus, foreground float64
		urgency          Urgency
		late, sync       time.Duration
		want             float64
		cause            Cause
	}{
		{"few clients", 0.25, 0.025, Planned, 0, 0, 0.125, CPU},
		{"clients use a third", 0.3, 0.1, Planned, 0, 0, 0.08, CPU},
		{"clients use two thirds", 0.3, 0.2, Planned, 0, 0, 0.06, CPU},
		{"saturated", 0.25, 0.25, Planned, 0, 0, 0.1, CPU},
		{"a repair beside a third", 0.3, 0.1, Repair, 0, 0, 0.17, CPU},
		{"a repair on a new member", 0.25, 0, Repair, 0, 0, 0.225, CPU},
		{"a saturated repair", 0.25, 0.25, Repair, 0, 0, 0.125, CPU},
		{"a large node", 16, 4, Planned, 0, 0, 1, Clients},
		{"a large node that is saturated", 16, 16, Planned, 0, 0, 1, Clients},
		{"a noisy neighbour", 1, 0.1, Planned, 2500 * time.Microsecond, 0, 0.2, Delay},
		{"timers that are a little late", 1, 0.1, Planned, time.Millisecond, 0, 0.5, CPU},
		{"a slow disk", 16, 1, Planned, 0, 50 * time.Millisecond, 0.05, Disk},
		{"a repair on a slow disk", 16, 1, Repair, 0, 50 * time.Millisecond, 0.125, Disk},
		{"syncs that wait for a busy CPU", 1, 0.5, Planned, 2500 * time.Microsecond, 50 * time.Millisecond, 0.2, Delay},
		{"routine work", 16, 1, Routine, 0, 0, 0.125, Clients},
		{"routine work on a small node", 0.25, 0.025, Routine, 0, 0, 0.03125, Clients},
	} {
		m := newModel(c.cpus, c.foreground, c.urgency)
		m.late, m.sync = c.late, c.sync
		m.run(time.Minute)
		checkCores(t, c.name, m.run(time.Minute), c.want)
		if m.cause != c.cause {
			t.Errorf("%s: the cause is %q, want %q", c.name, m.cause, c.cause)
		}
	}
}

func TestRepairIsNotChargedTwice(t *testing.T) {
	// Two copies run side by side, and each takes the other's CPU time for its own.
	s := newShare(0.25, 0)
	var now, cpuUsed time.Duration
	for range 1000 {
		cpuUsed += slice
		now += max(s.charge(now, 2*slice, cpuUsed, Repair), 0)
	}
	checkCores(t, "the repair", cpuUsed.Seconds()/now.Seconds(), saturated*0.25)
}

func TestShareFallsQuicklyAndRisesSlowly(t *testing.T) {
	m := newModel(1, 0, Planned)
	if got := m.run(time.Second); got > 0.3 {
		t.Errorf("the work begins with %.2f cores", got)
	}
	m.run(time.Minute)
	m.sync = 50 * time.Millisecond
	m.cpus, m.cores = 4, 1 // so that the CPUs are no limit
	m.run(2 * time.Second)
	checkCores(t, "soon after the disk has become slow", m.run(time.Second), diskFloor)
	m.sync = time.Millisecond
	if got := m.run(2 * time.Second); got > 2*diskFloor {
		t.Errorf("the work is back at %.2f cores after two seconds", got)
	}
	m.run(15 * time.Second)
	checkCores(t, "later", m.run(time.Second), 1)
}

func TestShareBeginsGentlyAfterARest(t *testing.T) {
	for rest, want := range map[time.Duration]float64{time.Second: busy, forgetAfter: floor} {
		m := newModel(1, 0, Planned)
		m.run(time.Minute)
		m.advance(rest)
		checkCores(t, "after "+rest.String(), m.run(sampleEvery), want)
	}
}

func TestDiskThatIsAlwaysSlowHoldsNothingBack(t *testing.T) {
	m := newModel(4, 0, Planned)
	m.sync = 50 * time.Millisecond
	for range 100 {
		m.observeSync(0, m.sync)
	}
	m.run(time.Minute)
	checkCores(t, "with the usual syncs", m.run(time.Minute), 1)
}

func TestSlowSyncsCountOnlyAfterTimersWereOnTime(t *testing.T) {
	s := newShare(1, 0)
	var now time.Duration
	sample := func() Cause {
		now += sampleEvery
		s.charge(now, slice, 0, Planned)
		s.observeSync(now, sampleEvery)
		s.adjust(now, sampleEvery, 0, 1)
		return s.cause
	}
	s.observeWakeUp(10 * lateMax)
	for range quietAfter / sampleEvery {
		if cause := sample(); cause != Delay {
			t.Fatalf("at %s, the cause is %q although a timer was late", now, cause)
		}
	}
	if cause := sample(); cause != Disk {
		t.Errorf("a second after the late timer, the cause is %q", cause)
	}
}
