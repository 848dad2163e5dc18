package remote

import (
	"testing"
	"time"

	"braid/mvcc"
	"braid/watchsvc"
)

// A stream ends when no replica serves its history. jetcd and npm's etcd3 then resume after the created response.
func TestCreatedHeaderCoversNoRemoteHistory(t *testing.T) {
	c := newCluster(Config{}, 0)
	for range 5 {
		c.put('a')
	}
	for _, s := range c.stores {
		s.catchUp()
	}
	c.run(time.Second)
	local, remote := c.stores[0], c.stores[2]
	for _, test := range []struct {
		name        string
		at          *store
		start, want mvcc.Revision
	}{
		{"local history", local, 3, 6},
		{"remote history", remote, 3, 2},
		{"all remote history", remote, 1, 1},
		{"no history", remote, 0, 6},
		{"future", remote, 9, 6},
	} {
		s := test.at.hub.NewStream()
		if err := s.Watch(t.Context(), watchsvc.Request{Span: mvcc.Key([]byte("a")), Start: test.start}); err != nil {
			t.Fatal(err)
		}
		r, _, err := s.Next(t.Context())
		if err != nil || !r.Created || r.Revision != test.want {
			t.Errorf("%s: got %+v, %v; want it created at revision %d", test.name, r, err, test.want)
		}
		s.Close()
	}
}
