package route

import "testing"

func TestOnlyABusyPeerExplainsSilence(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(m *mesh)
		closed  bool
		want    int
	}{
		"neither is busy":    {prepare: func(*mesh) {}},
		"the peer is busy":   {prepare: func(m *mesh) { m.tables[0].SetPeerBusy(id(1), true) }, want: SuspectTicks},
		"another is busy":    {prepare: func(m *mesh) { m.tables[0].SetPeerBusy(id(2), true) }},
		"the link is closed": {prepare: func(m *mesh) { m.tables[0].SetPeerBusy(id(1), true) }, closed: true},
	} {
		m := newMesh(3)
		m.run(returnTicks)
		c.prepare(m)
		m.dials[0][1] = false
		m.run(SuspectTicks + 1)
		if c.closed {
			m.tables[0].Broken(id(1), Outgoing)
		}
		if got := m.tables[0].Patience(id(1)); got != c.want {
			t.Errorf("%s: patience %d, want %d", name, got, c.want)
		}
	}
}

func TestBusyPeersResponsesConfirmTheLink(t *testing.T) {
	m := newMesh(3)
	m.run(returnTicks)
	m.dials[0][1] = false // its probes are stuck
	table := m.tables[0]
	table.SetPeerBusy(id(1), true)
	for range 3 * SuspectTicks {
		table.Answered(id(1))
		m.run(1)
		if r := table.Route(id(1)); r != Direct {
			t.Fatalf("route %q although calls are answered directly", r)
		}
	}
	m.run(SuspectTicks + 1)
	table.Answered(id(1))
	if !table.Works(id(1), Direct) {
		t.Error("a response does not end a suspicion")
	}
	table.Broken(id(1), Outgoing)
	table.Answered(id(1))
	if table.Works(id(1), Direct) {
		t.Error("a closed link works")
	}
}

// Long polls are answered long after their requests arrived.
func TestLateResponsesHideNoLoss(t *testing.T) {
	m := newMesh(3)
	m.run(returnTicks)
	m.dials[0][1] = false
	for range SuspectTicks + 1 {
		m.tables[0].Answered(id(1))
		m.run(1)
	}
	if m.tables[0].Works(id(1), Direct) {
		t.Error("the link still works")
	}
}

func TestBusyNeedsSeveralDelays(t *testing.T) {
	table := NewTable(id(0))
	table.Delayed()
	if table.Busy() {
		t.Error("busy after one delay")
	}
	for range 2 * busyTicks {
		table.Tick()
		table.Delayed()
	}
	for i := range busyTicks {
		if !table.Busy() {
			t.Fatalf("not busy %d ticks after many delays", i)
		}
		table.Tick()
	}
	if table.Busy() {
		t.Error("still busy")
	}
}
