package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const scrapeJob = "braid-etcd"

// shipped returns the absolute path of a file in the operations manual.
func shipped(t *testing.T, name string) string {
	path, err := filepath.Abs(filepath.Join("../../../../docs/operations", name))
	tc.Must(t, err)
	return path
}

// writeYAML writes JSON, which is valid YAML, to a temporary file.
func writeYAML(t *testing.T, content object) (path string) {
	data, err := json.Marshal(content)
	tc.Must(t, err)
	path = filepath.Join(t.TempDir(), "config.yaml")
	tc.Must(t, os.WriteFile(path, data, 0o600))
	return path
}

// prometheus is a server that scrapes a cluster and evaluates the shipped rules, unchanged.
type prometheus struct {
	t   *testing.T
	url string
}

func (c *cluster) monitor() *prometheus {
	t := c.T
	config := writeYAML(t, object{
		"global":         object{"scrape_interval": "5s", "evaluation_interval": "5s"},
		"rule_files":     []string{shipped(t, "prometheus-alerts.yaml")},
		"scrape_configs": []object{{"job_name": scrapeJob, "static_configs": []object{{"targets": c.Endpoints()}}}},
	})
	addr := tc.FreeAddr(t)
	server := exec.Command("prometheus", "--config.file="+config, "--storage.tsdb.path="+t.TempDir(),
		"--web.listen-address="+addr, "--log.level=warn")
	program := tc.Value(proc.Supervise(server, proc.KeepOpen(t.Output())))(t)
	t.Cleanup(func() { tc.Must(t, program.Kill()) })
	p := &prometheus{t, "http://" + addr}
	p.await(fmt.Sprint("sum(up) == ", len(c.Nodes)))
	return p
}

func (p *prometheus) get(path string, data any) error {
	resp, err := (&http.Client{Timeout: patience}).Get(p.url + "/api/v1/" + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil || body.Error != "" {
		return fmt.Errorf("%s: %s", resp.Status, cmp.Or(body.Error, fmt.Sprint(err)))
	}
	return nil
}

// await waits until a query returns a number. The comparison drops NaN, the quantile of an empty histogram.
func (p *prometheus) await(query string) {
	p.t.Helper()
	bounds.Eventually(p.t, "a query", func(context.Context) error {
		var data struct{ Result []json.RawMessage }
		if err := p.get("query?query="+url.QueryEscape("("+query+") > -Inf"), &data); err != nil || len(data.Result) == 0 {
			return fmt.Errorf("no data for %s (error: %v)", query, err)
		}
		return nil
	})
}

// expect waits until all rules evaluate without error, and exactly the named alerts are in a state.
func (p *prometheus) expect(state string, want ...string) {
	p.t.Helper()
	bounds.Eventually(p.t, "the alerts", func(context.Context) error {
		var data struct {
			Groups []struct {
				Rules []struct{ Name, State, Health, LastError string }
			}
		}
		if err := p.get("rules", &data); err != nil || len(data.Groups) == 0 {
			return fmt.Errorf("no rules (error: %v)", err)
		}
		var got []string
		for _, g := range data.Groups {
			for _, r := range g.Rules {
				if r.Health != "ok" {
					return fmt.Errorf("rule %s is %s: %s", r.Name, r.Health, r.LastError)
				}
				if r.State == state {
					got = append(got, r.Name)
				}
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("%s: got %v, want %v", state, got, want)
		}
		return nil
	})
	p.t.Logf("%s: %v", state, want)
}

func dashboardQueries(t *testing.T) (queries []string) {
	data, err := os.ReadFile(shipped(t, "grafana-dashboard.json"))
	tc.Must(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	tc.Must(t, json.Unmarshal(data, &dashboard))
	variables := strings.NewReplacer("$job", scrapeJob, "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return queries
}
