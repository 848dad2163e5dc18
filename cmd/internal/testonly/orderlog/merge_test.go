package orderlog

import "testing"

func TestPutThatRegistersItsRegionIsAWrite(t *testing.T) {
	record, put := request{kind: kindLeaseSet, rev: 5, lease: 7, ttl: 60}, request{kind: kindWrite, rev: 5, changes: []change{{key: []byte("a")}}}
	for _, parts := range [][2]*request{{&record, &put}, {&put, &record}} {
		q, err := join(parts[0], parts[1])
		if err != nil {
			t.Fatal(err)
		}
		m := merger{last: 4, leases: map[int64]struct{}{7: {}}}
		if logged, err := m.take(&q); err != nil || !logged || q.kind != kindWrite || len(q.changes) != 1 {
			t.Errorf("%+v is logged: %v, %v", q, logged, err)
		}
	}
}
