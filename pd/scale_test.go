//go:build unix

package pd

import (
	"fmt"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
)

const scaleStores, scaleRegions = 300, 100_000

// scaleLeader is a leader whose log commits at once and whose frames are only counted. It serves the streams of all
// stores; in a cluster pd's members share them.
type scaleLeader struct {
	raftstore.Handle
	replica                      *Replica
	entry                        *raftpb.Entry
	frames, frameBytes, logBytes int
	checkpoints                  int
}

func (l *scaleLeader) Committed() uint64 { return l.entry.GetIndex() }

func (l *scaleLeader) Term() uint64 { return 1 }

func (l *scaleLeader) Leading() (uint64, bool) { return 0, true }

func (l *scaleLeader) StoreOf(raftid.ReplicaID) (raftid.StoreID, bool) { return 1, true }

func (l *scaleLeader) Summon([]raftid.GroupID) {}

func (l *scaleLeader) Assembling() bool { return false }

func (l *scaleLeader) Entries(_, _, _ uint64) ([]*raftpb.Entry, error) {
	return []*raftpb.Entry{l.entry}, nil
}

func (l *scaleLeader) Propose(data []byte) (index, term uint64, err error) {
	l.entry = &raftpb.Entry{Index: new(l.Committed() + 1), Term: new(uint64(1)), Data: data}
	l.logBytes += len(data)
	return l.Committed(), 1, nil
}

func (l *scaleLeader) Checkpoint(_, _ uint64, _ []byte) { l.checkpoints++ }

func (l *scaleLeader) SendFrame(_ raftid.StoreID, frame []byte) bool {
	l.frames++
	l.frameBytes += len(frame)
	return true
}

func newScaleLeader(tb testing.TB, regions int, limits Limits) *scaleLeader {
	l := new(scaleLeader)
	r, err := NewReplica(Config{Store: scaleStores + 1, Wake: func() {}, Sender: l, Limits: limits}, nil)
	if err != nil {
		tb.Fatal(err)
	}
	key := func(i int) []byte {
		if i == 0 || i == regions {
			return nil
		}
		return fmt.Appendf(nil, "/registry/pods/namespace-%06d/pod-%06d", i, i)
	}
	var boot Bootstrap
	var subscriptions [scaleStores]order.Subscribe
	for i := range regions {
		d := pdpb.Descriptor{ID: raftid.FirstRegion + pdpb.RegionID(i), Span: mvcc.Span{Start: key(i), End: key(i + 1)}, Epoch: 1}
		for p := range 3 {
			store := (i + p*101) % scaleStores
			d.Peers = append(d.Peers, pdpb.Peer{Replica: raftid.ReplicaID(p + 1), Store: raftid.StoreID(store + 1)})
			subscriptions[store].Add = append(subscriptions[store].Add, order.Subscription{Region: d.ID})
		}
		boot.Regions = append(boot.Regions, d)
	}
	r.machine.bootstrap(&boot)
	for i := range subscriptions {
		r.Subscribe(raftid.StoreID(i+1), &subscriptions[i])
	}
	r.Update(l, raftstore.Update{Role: &raftstore.Role{Leading: true, Term: 1}})
	r.Work(l)
	l.replica = r
	return l
}

// cut has the leaders of some regions report one write each, in a request per store, and orders them.
func (l *scaleLeader) cut(tb testing.TB, active int) {
	core := l.replica.machine.Core()
	before := core.Mark().Rev
	var byStore [scaleStores][]pdpb.Report
	for n := range active {
		i := (int(before) + n) * 7919 % core.Regions() // a prime: all regions take turns
		id := raftid.FirstRegion + pdpb.RegionID(i)
		p, _ := core.Position(id)
		byStore[i%scaleStores] = append(byStore[i%scaleStores], pdpb.Report{
			Region: id, From: p.Upto, Upto: p.Upto + 1, UptoTerm: 1, Cum: p.Cum + 1, Sealed: p.Newest,
			Runs: []pdpb.Run{{Index: p.Upto + 1, Cum: p.Cum + 1}},
		})
	}
	for i, reports := range byStore {
		if len(reports) > 0 {
			l.replica.Serve(order.MethodReports, raftid.StoreID(i+1), order.AppendReports(nil, reports), func([]byte, error) {})
		}
	}
	l.replica.Work(l) // proposes
	l.replica.Work(l) // applies
	if got := int(core.Mark().Rev - before); got != active {
		tb.Fatalf("the cut ordered %d of %d writes", got, active)
	}
}

// loopCPU runs a benchmark and reports the CPU time of the process, garbage collection included.
func loopCPU(b *testing.B, op func()) {
	cpu := func() int64 {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return u.Utime.Nano() + u.Stime.Nano()
	}
	began := cpu()
	for b.Loop() {
		op()
	}
	b.ReportMetric(float64(cpu()-began)/1e3/float64(b.N), "cpu-µs/op")
}

// BenchmarkOracleAtScale measures pd's leader with 300 stores and 100,000 regions. A cut runs from building the reports
// to encoding the frames; Raft, the disk and the network are left out.
func BenchmarkOracleAtScale(b *testing.B) {
	l := newScaleLeader(b, scaleRegions, Limits{})
	for range 10 {
		l.cut(b, scaleRegions/10) // every region has reported and holds an item
	}
	for _, active := range []int{1, 30, 300, 3000, 30_000} {
		b.Run(fmt.Sprintf("cut/active=%d", active), func(b *testing.B) {
			l.frames, l.frameBytes, l.logBytes = 0, 0, 0
			loopCPU(b, func() { l.cut(b, active) })
			b.ReportMetric(float64(l.frames)/float64(b.N), "frames/op")
			b.ReportMetric(float64(l.frameBytes)/float64(b.N), "frame-B/op")
			b.ReportMetric(float64(l.logBytes)/float64(b.N), "log-B/op")
		})
	}
	m := l.replica.machine
	b.Run("checkpoint", func(b *testing.B) {
		loopCPU(b, func() { l.replica.writeCheckpoint(l) })
		b.ReportMetric(float64(l.replica.checkpointBytes), "state-B")
	})
	b.Run("directory-change", func(b *testing.B) {
		loopCPU(b, func() {
			m.changed(m.regions[scaleRegions/2])
			m.Directory()
		})
	})
}

func TestCheckpointIntervalFollowsSize(t *testing.T) {
	l := newScaleLeader(t, 4000, Limits{CheckpointEvery: 1})
	for range 200 {
		l.cut(t, 1000)
	}
	size := len(l.replica.machine.AppendState(nil))
	if l.checkpoints < 2 || (l.checkpoints-1)*size > l.logBytes/2 {
		t.Errorf("%d checkpoints of %d bytes for %d bytes of log", l.checkpoints, size, l.logBytes)
	}
}
