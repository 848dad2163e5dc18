// Package helm tests what the Helm chart renders. See README.md.
package helm

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	tc "braid/cmd/tests/testcluster"
)

var chart = "../../../dist/chart"

func init() { flag.StringVar(&chart, "chart", chart, "the chart to test") }

var enable = flag.Bool("enable", false, "run the tests, which need Helm")

func need(t *testing.T, programs ...string) {
	t.Helper()
	if !*enable {
		t.Skip("run with make helm")
	}
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Fatal(err)
		}
	}
}

// output runs a program with no access to the user's own Kubernetes or Helm settings.
func output(home, stdin, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	var stderr strings.Builder
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "KUBECONFIG=" + home + "/kubeconfig"}
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", program, strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), err
}

func render(t *testing.T, values string, args ...string) (string, error) {
	return output(t.TempDir(), "", "helm", append([]string{"template", "store", chart, "--set=image.repository=braid," + values}, args...)...)
}

const everything = "tls.client.enabled=true,tls.peer.enabled=true,tls.certManager.issuerRef.name=ca,zones.source=node,auth.passwordSecret=root," +
	"monitoring.podMonitor.enabled=true,monitoring.prometheusRule.enabled=true,monitoring.dashboard.enabled=true"

// additions are values that release 0.3 lacks.
const additions = "backup.enabled=true,backup.claimName=backups,networkPolicy.enabled=true,standby.endpoints={https://etcd:2379},standby.caSecret=ca,standby.certSecret=cert"

func TestLint(t *testing.T) {
	need(t, "helm")
	for _, values := range []string{"", "replicas=1,zones.source=none,antiAffinity=preferred", everything, everything + "," + additions} {
		if _, err := output(t.TempDir(), "", "helm", "lint", "--strict", chart, "--set=image.repository=braid,"+values); err != nil {
			t.Error(err)
		}
	}
}

func TestBadValuesAreRefused(t *testing.T) {
	need(t, "helm")
	for values, want := range map[string]string{
		"replicas=0":                           "replicas",
		"replicas=2":                           "replicas",
		"replica=5":                            "replica",
		"regionReplicas=4":                     "regionReplicas",
		"image.repository=":                    "set image.repository",
		"tls.peer.enabled=true":                "needs tls.peer.secretName",
		"extraArgs={--force-new-cluster}":      "the chart manages that flag",
		"podDisruptionBudget.maxUnavailable=2": "only without 1 member",
	} {
		if _, err := render(t, values); err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[1], want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

func TestRenderedValues(t *testing.T) {
	need(t, "helm")
	for values, want := range map[string]string{
		"replicas=4":                  "maxUnavailable: 1",
		"replicas=5":                  "maxUnavailable: 2",
		"replicas=9,regionReplicas=3": "maxUnavailable: 1",
		"replicas=9,regionReplicas=7": "maxUnavailable: 3",
		"replicas=5,podDisruptionBudget.maxUnavailable=1": "maxUnavailable: 1",
		"replicas=7":                            "{partition: 6}",
		"autoCompactionRetention=0":             `"--auto-compaction-retention=0"`,
		"extraArgs={--region-split-keys=a: #b}": `"--region-split-keys=a: #b"`,
		everything:                              `"*.store-braid-peers.default.svc"`,
	} {
		if got, err := render(t, values); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: the manifests lack %s: %v", values, want, err)
		}
	}
}

func TestMonitoringIsTheManuals(t *testing.T) {
	need(t, "helm")
	type rules struct{ Groups []map[string]any }
	var want, got rules
	tc.Must(t, yaml.Unmarshal(tc.Value(os.ReadFile("../../../../docs/operations/prometheus-alerts.yaml"))(t), &want))
	var dashboard string
	for document := range strings.SplitSeq(tc.Value(render(t, everything, "--show-only=templates/monitoring.yaml"))(t), "\n---\n") {
		var object struct {
			Spec rules
			Data map[string]string
		}
		tc.Must(t, yaml.Unmarshal([]byte(document), &object))
		got.Groups = append(got.Groups, object.Spec.Groups...)
		dashboard += object.Data["braid.json"]
	}
	if len(want.Groups) == 0 || !reflect.DeepEqual(got, want) {
		t.Error("the PrometheusRule differs from the manual's rules")
	}
	if dashboard != string(tc.Value(os.ReadFile("../../../../docs/operations/grafana-dashboard.json"))(t)) {
		t.Error("the dashboard differs from the manual's")
	}
}
