package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/gateway"
)

// askAs sends a request under a host name, with headers that are given as names and values.
func (f *fixture) askAs(t *testing.T, host, method, path string, headers ...string) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+f.addr+path, strings.NewReader(`{"key": "aw=="}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Host = host
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

func TestOriginsInNormalForm(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	f := start(t, func(c *gateway.Config) {
		c.CORS, c.Logger = []string{"https://A.example:443/", "http://b.example"}, zap.New(core)
	})
	for origin, advice := range map[string]string{
		"https://a.example":         "",
		"HTTP://B.example:80":       "",
		"http://member:80":          "",
		"http://a.example":          "--cors=http://a.example",
		"https://a.example:8443":    "--cors=https://a.example:8443",
		"https://a.example.foreign": "--cors=https://a.example.foreign",
		"http://Proxy:8080/":        "--cors=http://proxy:8080",
		"null":                      "any site can send that origin",
	} {
		resp, body := f.askAs(t, "member", http.MethodPost, "/v3/kv/range", "Origin", origin)
		logged := fmt.Sprint(logs.TakeAll())
		if (resp.StatusCode == http.StatusOK) != (advice == "") || !strings.Contains(body, advice) || !strings.Contains(logged, advice) {
			t.Errorf("%s: %s: %s; the log has %s", origin, resp.Status, body, logged)
		}
	}
	resp, _ := f.askAs(t, "member", http.MethodOptions, "/v3/kv/range", "Origin", "https://a.example")
	if got := resp.Header.Get("Access-Control-Allow-Origin"); got != "https://a.example" {
		t.Errorf("the allowed origin is %q", got)
	}
}
