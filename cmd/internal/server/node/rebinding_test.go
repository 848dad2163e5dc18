package node

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"braid/cmd/internal/base/config"
	"braid/gateway"
)

func TestUnknownNamesSeeNoKeys(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(c *config.Config) {
		c.AdvertiseClientURLs = append(c.AdvertiseClientURLs, url.URL{Scheme: "http", Host: "advertised.test:2379"})
		c.HostWhitelist, c.CORS = []string{"*", "allowed.test"}, []string{"http://page.test:8080"}
	})
	c.tune.adjustGateway = func(cfg *gateway.Config) { cfg.Cmdline = []string{"braid", "--initial-cluster-token=secret"} }
	n := c.nodes[0]
	c.start(n)
	n.put("secret/key", "v")
	for host, known := range map[string]bool{
		"rebound.test:2379": false, "localhost.rebound.test": false,
		"Advertised.test.:2379": true, "allowed.test": true, "page.test:8080": true, "localhost:1": true, "10.0.0.1:2379": true, "[::1]": true,
	} {
		for _, path := range []string{"/status/usage", "/debug/vars"} {
			if resp, text := n.sendHTTP(http.MethodGet, path, "", "Host", host); strings.Contains(text, "secret") != known {
				t.Errorf("%s%s: %s: %.200s", host, path, resp.Status, text)
			}
		}
		for _, path := range []string{"/readyz", "/metrics", "/version", "/debug/vars"} {
			if resp, _ := n.sendHTTP(http.MethodGet, path, "", "Host", host); resp.StatusCode != http.StatusOK {
				t.Errorf("%s%s: %s", host, path, resp.Status)
			}
		}
	}
	if _, text := n.sendHTTP(http.MethodGet, "/status/", "", "Host", "rebound.test:2379"); !strings.Contains(text, "--host-whitelist='*,rebound.test'") {
		t.Errorf("the page does not say how to allow its name: %.200s", text)
	}
	if resp, _ := n.sendHTTP(http.MethodGet, "/status/", "", "Host", "balancer.test", gateway.ProgramHeader, "doctor"); resp.StatusCode != http.StatusOK {
		t.Errorf("the doctor got %s", resp.Status)
	}
}
