package peering

import (
	"net/url"
	"slices"
	"testing"

	"go.uber.org/zap"
)

func TestListenURLsExpandOnlyWildcards(t *testing.T) {
	for host, want := range map[string]bool{"0.0.0.0:7": true, "[::]:7": true, "127.0.0.1:7": true, "127.0.0.2:7": false} {
		urls := ListenURLs([]url.URL{{Scheme: "http", Host: host}}, zap.NewNop())
		if slices.Contains(urls, "http://127.0.0.1:7") != want {
			t.Errorf("%s: %v", host, urls)
		}
	}
}
