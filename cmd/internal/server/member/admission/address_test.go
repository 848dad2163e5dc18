package admission

import (
	"testing"

	"braid/internal/raftid"
)

func TestRecoveredNodeIsKnownByItsAddress(t *testing.T) {
	const name, ip, other, unset = "http://m2.test:2380", "http://192.0.2.2:2380", "http://192.0.2.9:2380", "http://localhost:2380"
	for what, tc := range map[string]struct {
		listed, alias, advertised, listens string
		stops                              bool
	}{
		"respelled name":                    {name, name, "https://M2.test.:02380", ip, true},
		"respelled address":                 {"http://[2001:db8::2]:2380", name, "http://[2001:DB8:0::2]:2380", other, true},
		"localhost":                         {"http://127.0.0.1:2380", name, unset, other, true},
		"flag dropped":                      {ip, ip, unset, ip, true},
		"drill on another port":             {ip, ip, unset, "http://192.0.2.2:2381", false},
		"drill on another machine":          {ip, ip, unset, other, false},
		"drill at a former address":         {name, ip, unset, ip, false},
		"drill and member without the flag": {name, unset, unset, other, false},
	} {
		old := member(1, 1)
		old.Table = table(5, 1, 2, 3)
		old.Table.Members[1].PeerURLs = []string{tc.listed}
		old.Advertised = map[raftid.StoreID][]string{2: {tc.alias}}
		s := statusAt(recovered(member(2), 7), tc.advertised)
		s.ListenUrls = []string{tc.listens}
		if err := CheckGeneration(old, 2, s, false); (err != nil) != tc.stops {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// A drill with a wildcard listener has a loopback address too, and a wrong DNS answer can lead to it.
func TestLoopbackBesideANameIdentifiesNobody(t *testing.T) {
	const name, loopback = "http://m2.test:2380", "http://127.0.0.1:2380"
	old := member(1, 1)
	old.Table = table(5, 1, 2, 3)
	old.Table.Members[1].PeerURLs = []string{name, loopback}
	for advertised, stops := range map[string]bool{name: true, "http://drill.test:2380": false} {
		s := statusAt(recovered(member(2), 7), advertised)
		s.ListenUrls = []string{loopback, "http://192.0.2.9:2380"}
		if err := CheckGeneration(old, 2, s, false); (err != nil) != stops {
			t.Errorf("a recovered node that advertises %s: %v", advertised, err)
		}
	}
}
