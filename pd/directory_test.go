package pd

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// TestDirectoryChanges changes a machine at random, and holds the pictures that are made from earlier ones, here and by
// whoever hears of changes only, against that of a machine which begins with the state.
func TestDirectoryChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("one goroutine, and slow under the race detector")
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	m := NewMachine()
	b := &Bootstrap{ClusterID: 7, Stores: []pdpb.Store{{ID: 1, Name: "a"}}, Regions: []pdpb.Descriptor{{ID: 2, Epoch: 1, Peers: []pdpb.Peer{{Replica: 1, Store: 1}}}}}
	if _, err := m.Apply((&Entry{Bootstrap: b}).Append(nil)); err != nil {
		t.Fatal(err)
	}
	followers := make([]*order.Directory, 4)
	for i := range followers {
		followers[i] = &order.Directory{}
	}
	whole := 0
	for step := range 2000 {
		switch rnd.IntN(4) {
		case 0:
			m.apply(&Entry{Cut: &order.CutProposal{Events: []order.Event{{Kind: order.EventRegisterStore, Store: pdpb.Store{ID: raftid.StoreID(1 + rnd.IntN(5)), Name: fmt.Sprint(step)}}}}})
		case 1:
			s := pdpb.Setting{Name: fmt.Sprint(rnd.IntN(9)), Value: []byte(fmt.Sprint(step))}
			if rnd.IntN(3) == 0 {
				s.Value = nil
			}
			m.apply(&Entry{Cut: &order.CutProposal{Events: []order.Event{{Kind: order.EventRaiseFence, Settings: []pdpb.Setting{s}}}}})
		default:
			key := fmt.Appendf(nil, "%04d", rnd.IntN(10000))
			d, _ := m.Directory().Find(key)
			if d.CanSplit(key) {
				m.split(&order.Split{Region: d.ID, Key: key, Child: pdpb.RegionID(100 + step), Index: 9, Term: 1})
			}
		}
		if rnd.IntN(3) == 0 {
			continue
		}
		fresh, err := LoadMachine(m.AppendState(nil))
		if err != nil {
			t.Fatal(err)
		}
		want := fresh.Directory().String() + fmt.Sprint(fresh.Directory().Settings)
		if got := m.Directory().String() + fmt.Sprint(m.Directory().Settings); got != want {
			t.Fatalf("step %d: %s, want %s", step, got, want)
		}
		i := rnd.IntN(len(followers))
		if rnd.IntN(400) == 0 {
			continue // it misses a lot
		}
		f := followers[i]
		if c := m.Directory().Since(f.Version); c.Base == 0 {
			whole++
			f = c
		} else if c.Base != f.Version {
			t.Fatalf("step %d: changes since %d, asked for %d", step, c.Base, f.Version)
		} else {
			f = f.With(c)
		}
		if got := f.String() + fmt.Sprint(f.Settings); got != want {
			t.Fatalf("step %d: a follower has %s, want %s", step, got, want)
		}
		followers[i] = f
	}
	if whole > 20 {
		t.Errorf("%d times all was sent", whole)
	}
}

func BenchmarkSplitDirectory(b *testing.B) {
	const regions = 100_000
	key := func(i int) []byte {
		if i == 0 || i == regions {
			return nil
		}
		return fmt.Appendf(nil, "/registry/pods/namespace-%06d/pod-%06d", i, i)
	}
	m := NewMachine()
	for i := range regions {
		m.addRegion(pdpb.Descriptor{ID: pdpb.RegionID(i + 2), Span: mvcc.Span{Start: key(i), End: key(i + 1)}, Epoch: 1,
			Peers: []pdpb.Peer{{Replica: 1, Store: 5}, {Replica: 2, Store: 6}, {Replica: 3, Store: 7}}, StartIndex: 10, StartTerm: 1})
	}
	m.booted = true
	m.Directory()
	for i := 0; b.Loop(); i++ {
		d, _ := m.Directory().Find(fmt.Appendf(nil, "/registry/pods/namespace-%06d/pod-%06d/%d", i%regions, i%regions, i))
		m.split(&order.Split{Region: d.ID, Index: 20, Term: 2, Key: fmt.Appendf(nil, "/registry/pods/namespace-%06d/pod-%06d/%d", i%regions, i%regions, i), Child: pdpb.RegionID(200_000 + i)})
		m.Directory()
	}
}
