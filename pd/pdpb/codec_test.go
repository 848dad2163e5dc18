package pdpb

import (
	"reflect"
	"testing"

	"braid/mvcc"
)

func TestRoundTrip(t *testing.T) {
	it := Item{Region: 7, Incarnation: 1<<32 - 1, N: 3, Cut: 1 << 60, Upto: 9, UptoTerm: 2, Cum: 8, Count: 1, Base: -5, Fence: 6,
		Decisions: []Decision{{Attempt: 4}, {Attempt: 1 << 50, Commit: true, Rev: 17}}}
	if got, err := decodeAll(it.Append(nil), (*Dec).Item); err != nil || !got.Equal(&it) {
		t.Errorf("item %v: %v", &got, err)
	}
	rep := Report{Region: 7, Incarnation: 1, From: 2, Upto: 9, UptoTerm: 3, Cum: 5, Runs: []Run{{4, 0, 1}, {9, 2, 5}}, Sealed: 11,
		Facts: []Fact{{Index: 4, Attempt: 8, Participants: []RegionID{7, 9}}, {Index: 9, Stamp: 2, Attempt: 1 << 40, Participants: []RegionID{2, 7}, Writes: true},
			{Index: 9, Stamp: 2, Child: 70, Key: []byte("k")}}}
	if got, err := decodeAll(rep.Append(nil), (*Dec).Report); err != nil || !reflect.DeepEqual(got, rep) {
		t.Errorf("report %v: %v", &got, err)
	}
	mark := Mark{Cut: 4, Rev: 9, Floor: -1, Fence: 2}
	if got, err := decodeAll(mark.Append(nil), (*Dec).Mark); err != nil || got != mark {
		t.Errorf("mark %v: %v", got, err)
	}
	rp := ReadPoint{Cut: 4, Rev: 9, Floor: -1}
	if got, err := decodeAll(rp.Append(nil), (*Dec).ReadPoint); err != nil || got != rp {
		t.Errorf("read point %v: %v", got, err)
	}
	st := Store{ID: 1 << 63, Name: "n", PeerURLs: []string{"http://a", ""}, ClientURLs: []string{"http://b"}}
	if got, err := decodeAll(st.Append(nil), (*Dec).Store); err != nil || !reflect.DeepEqual(got, st) {
		t.Errorf("store %v: %v", &got, err)
	}
	// "No upper bound" and "empty span" are different.
	for _, end := range [][]byte{nil, {}, {0}, []byte("z")} {
		d := Descriptor{ID: 2, Span: mvcc.Span{Start: []byte("a"), End: end}, Epoch: 3, Incarnation: 4, Peers: []Peer{{1, 2, Voter}, {3, 4, Voter}}, StartIndex: 5, StartTerm: 6}
		if len(end) > 0 {
			d.Origin = Origin{Region: 9, Index: 1 << 40}
		}
		if got, err := decodeAll(d.Append(nil), (*Dec).Descriptor); err != nil || !reflect.DeepEqual(got, d) {
			t.Errorf("descriptor %v: %v", &got, err)
		}
	}
}

func TestVersionIsChecked(t *testing.T) {
	it := Item{Region: 7}
	b := it.Append(nil)
	b[0]++
	if _, err := decodeAll(b, (*Dec).Item); err == nil {
		t.Error("an item of another version was taken")
	}
}

// FuzzDecode: decoders never panic, and what they take survives a second round.
func FuzzDecode(f *testing.F) {
	it := Item{Region: 7, N: 3, Base: -5, Decisions: []Decision{{Attempt: 4, Commit: true, Rev: 17}}}
	rep := Report{Region: 7, Upto: 9, Cum: 5, Runs: []Run{{9, 2, 5}}, Facts: []Fact{{Index: 9, Attempt: 8, Participants: []RegionID{7, 9}}}}
	rep.Facts = append(rep.Facts, Fact{Index: 9, Child: 70, Key: []byte("k")})
	d := Descriptor{ID: 2, Peers: []Peer{{1, 2, Voter}}, Origin: Origin{Region: 9, Index: 4}}
	st := Store{ID: 1, PeerURLs: []string{"a"}}
	f.Add(it.Append(nil))
	f.Add(rep.Append(nil))
	f.Add(d.Append(nil))
	f.Add(st.Append(nil))
	f.Add((&Cluster{PD: d, Members: []Member{{Store: st}}, Moves: []Move{{}}, Merges: []Merge{{Left: 2, Right: 3}}}).Append(nil))
	f.Add((&Command{Kind: RaiseLevel, PD: d, PeerURLs: st.PeerURLs}).Append(nil))
	f.Add(PeerChange{Group: 2, Kind: AddLearner, Add: 3}.Append(nil))
	f.Add(AppendGroupReports(nil, []GroupReport{{Group: 2, Peers: []PeerReport{{Store: 1, Lag: 4}}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		checkStable(t, b, (*Dec).Cluster, (*Cluster).Append)
		checkStable(t, b, (*Dec).Command, (*Command).Append)
		checkStable(t, b, (*Dec).PeerChange, PeerChange.Append)
		checkStable(t, b, (*Dec).GroupReports, func(v []GroupReport, b []byte) []byte { return AppendGroupReports(b, v) })
		checkStable(t, b, (*Dec).Settings, func(v []Setting, b []byte) []byte { return AppendSettings(b, v) })
		NewDec(b).ReportRequest()
		checkStable(t, b, (*Dec).Mark, func(v Mark, b []byte) []byte { return v.Append(b) })
		checkStable(t, b, (*Dec).ReadPoint, func(v ReadPoint, b []byte) []byte { return v.Append(b) })
		checkStable(t, b, (*Dec).Item, func(v Item, b []byte) []byte { return v.Append(b) })
		checkStable(t, b, (*Dec).Report, func(v Report, b []byte) []byte { return v.Append(b) })
		checkStable(t, b, (*Dec).Descriptor, func(v Descriptor, b []byte) []byte { return v.Append(b) })
		checkStable(t, b, (*Dec).Store, func(v Store, b []byte) []byte { return v.Append(b) })
	})
}

// decodeAll reads one value, and fails unless that is all of b.
func decodeAll[T any](b []byte, read func(*Dec) T) (T, error) {
	d := NewDec(b)
	v := read(d)
	return v, d.Done()
}

// checkStable fails if b decodes to a value that does not survive its own encoding.
func checkStable[T any](t *testing.T, b []byte, read func(*Dec) T, encode func(T, []byte) []byte) {
	d := NewDec(b)
	if v := read(d); d.Err() == nil {
		d = NewDec(encode(v, nil))
		if again := read(d); d.Done() != nil || !reflect.DeepEqual(again, v) {
			t.Fatalf("%+v became %+v, %v", v, again, d.Err())
		}
	}
}
