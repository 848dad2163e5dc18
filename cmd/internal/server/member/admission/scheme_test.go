package admission

import (
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/pd/pdpb"
)

func TestWrongScheme(t *testing.T) {
	for _, tt := range []struct {
		name, listed, advertised, listening string
		wrong                               bool
	}{
		{"restored without TLS", "http://m1:2380", "https://m1:2380", "https://10.0.0.1:2380", true},
		{"restored with TLS", "https://m1:2380", "http://m1:2380", "http://10.0.0.1:2380", true},
		{"listener without TLS", "https://10.0.0.1:2380", "https://10.0.0.1:2380", "http://10.0.0.1:2380", true},
		{"equal", "https://m1:2380", "https://m1:2380", "https://10.0.0.1:2380", false},
		{"proxy that ends TLS", "https://m1:2380", "https://m1:2380", "http://127.0.0.1:2380", false},
		{"moving, with both listeners", "http://m1:2380", "https://m1:2381", "http://10.0.0.1:2380 https://10.0.0.1:2381", false},
		{"moving, with both URLs", "http://m1:2380 https://m1:2381", "http://m1:2380", "http://10.0.0.1:2380", false},
	} {
		id := &datadir.Identity{StoreID: 1, Founders: []pdpb.Store{{ID: 1, PeerURLs: strings.Fields(tt.listed)}}}
		if got := WrongScheme(id, strings.Fields(tt.advertised), strings.Fields(tt.listening)); (got != nil) != tt.wrong {
			t.Errorf("%s: got %q", tt.name, got)
		}
	}
}
