package node

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"braid/cmd/internal/base/config"
	"braid/gateway"
)

// sendHTTP returns the response to a request with headers, which are given as names and values.
func (n *testNode) sendHTTP(method, path, body string, headers ...string) (*http.Response, string) {
	n.t.Helper()
	req, err := http.NewRequestWithContext(within(n.t), method, n.cfg.ListenClientURLs[0].String()+path, strings.NewReader(body))
	n.noError(err)
	req.Close = true
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	req.Host = req.Header.Get("Host")
	resp, err := http.DefaultClient.Do(req)
	n.noError(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	n.noError(err)
	return resp, string(text)
}

func TestWebPagesNeedCORS(t *testing.T) {
	t.Parallel()
	const page = "https://page.test"
	for cors, accepted := range map[string]bool{"": false, "https://other.test": false, page: true, "*": true} {
		t.Run("cors="+cors, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, func(c *config.Config) { c.CORS = strings.Fields(cors) })
			n := c.nodes[0]
			c.start(n)
			for origin, want := range map[string]bool{page: accepted, "null": cors == "*", "": true, n.cfg.ListenClientURLs[0].String(): true} {
				for _, path := range []string{"/v3/kv/deleterange", "/v3beta/kv/deleterange"} {
					n.put("k", "v")
					resp, text := n.sendHTTP(http.MethodPost, path, `{"key": "aw=="}`, "Origin", origin, "Content-Type", "text/plain")
					if deleted := n.get("k") == ""; deleted != want || !want && !strings.Contains(text, "--cors") {
						t.Errorf("%s from %q: deleted %t, %s: %s", path, origin, deleted, resp.Status, text)
					}
				}
			}
			// A program may use any name for the member. A browser that does so may have been misled by DNS.
			for _, tt := range []struct {
				origin, header string
				want           bool
			}{
				{"http://name.test:2379", "Accept", true}, {"http://name.test:2379", "Accept-Language", cors == "*"},
				{"https://name.test", "Accept-Language", true}, {"http://localhost:2379", "Accept-Language", true}, {"http://[::1]:2379", "Accept-Language", true},
			} {
				_, host, _ := strings.Cut(tt.origin, "://")
				resp, _ := n.sendHTTP(http.MethodPost, "/v3/kv/range", `{"key": "aw=="}`, "Origin", tt.origin, "Host", host, tt.header, "*")
				if served := resp.StatusCode == http.StatusOK; served != tt.want {
					t.Errorf("%s with %s: %s", tt.origin, tt.header, resp.Status)
				}
			}
			// Behind a proxy, the status page's own origin differs from the host.
			for _, path := range []string{"/status/view", "/metrics"} {
				resp, _ := n.sendHTTP(http.MethodGet, path, "", "Origin", page)
				readable := resp.Header.Get("Access-Control-Allow-Origin") != ""
				if resp.StatusCode != http.StatusOK || readable != (accepted && path == "/metrics") {
					t.Errorf("%s: %s, readable by the page: %t", path, resp.Status, readable)
				}
			}
		})
	}
}

func TestAnonymousCallersSeeNoKeys(t *testing.T) {
	t.Parallel()
	const root, wrong = "Basic cm9vdDpwdw==", "Basic cm9vdDp4"
	for name, tt := range map[string]struct{ show, omit, forAnyone, forRoot bool }{
		"default": {forRoot: true},
		"show":    {show: true, forAnyone: true, forRoot: true},
		"omit":    {omit: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, func(c *config.Config) { c.MetricsShowTenants, c.MetricsOmitTenants = tt.show, tt.omit })
			c.tune.adjustGateway = func(cfg *gateway.Config) { cfg.Cmdline = []string{"braid", "--region-split-keys=/customers/"} }
			n := c.nodes[0]
			c.start(n)
			n.put("/customers/acme/k", "v")
			n.put(gateway.LimitsPrefix+"/customers/*/", `{"size":1000}`)
			get := func(path, authorization string) string {
				_, text := n.sendHTTP(http.MethodGet, path, "", "Authorization", authorization)
				return text
			}
			c.eventually("the tenant is measured", func() bool { return strings.Contains(get("/metrics", ""), "\nbraid_tenant_quota_used_ratio{") })
			check := func(what, text string, want bool) {
				t.Helper()
				if got := strings.Contains(text, "customers"); got != want {
					t.Errorf("%s shows keys: %t", what, got)
				}
			}
			check("/metrics without authentication", get("/metrics", ""), tt.forRoot)
			_, rebound := n.sendHTTP(http.MethodGet, "/metrics", "", "Host", "rebound.test")
			check("/metrics under an unknown name", rebound, tt.forAnyone)
			metricsPort := func() string {
				listener := httptest.NewRecorder()
				n.n.pages.front.MetricsHandler().ServeHTTP(listener, httptest.NewRequest(http.MethodGet, "http://localhost/metrics", nil))
				return listener.Body.String()
			}
			check("the metrics port without authentication", metricsPort(), tt.forRoot)

			c.enableAuth(within(t))
			check("the metrics port", metricsPort(), tt.forAnyone)
			for _, authorization := range []string{"", wrong} {
				metrics := get("/metrics", authorization)
				check("/metrics", metrics, tt.forAnyone)
				if !strings.Contains(metrics, "\nbraid_tenant_quota_used_ratio{") {
					t.Error("a series is missing")
				}
				check("/debug/vars", get("/debug/vars", authorization), false)
			}
			check("/metrics for root", get("/metrics", root), tt.forRoot)
			check("/debug/vars for root", get("/debug/vars", root), true)
			_, vars := n.sendHTTP(http.MethodGet, "/debug/vars", "", "Host", "any.test", "Authorization", root)
			check("/debug/vars for root under an unknown name", vars, true)
		})
	}
}
