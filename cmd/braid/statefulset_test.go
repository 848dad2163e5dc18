package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/version"
)

// The chart's own tests need Helm, so make test does not run them.
func TestChartMatchesThisRelease(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../dist/chart/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if want := `appVersion: "` + version.Release + `"`; !strings.Contains(read("Chart.yaml"), want) {
		t.Errorf("Chart.yaml lacks %s", want)
	}
	if read("files/prometheus-alerts.yaml") == "" || read("files/grafana-dashboard.json") == "" {
		t.Error("the chart's alerts or dashboard are empty")
	}
	flags := regexp.MustCompile(`(?m)^ *- (?:\{\{ print ")?--([a-z-]+)`).FindAllStringSubmatch(read("templates/statefulset.yaml")+read("templates/_flags.tpl"), -1)
	if len(flags) < 10 {
		t.Fatalf("only %d flags were found", len(flags))
	}
	for _, flag := range flags {
		if config.Lookup(flag[1]) == nil && podStartCommand().Flag(flag[1]) == nil {
			t.Errorf("the chart uses the unknown flag --%s", flag[1])
		}
	}
}

func TestStatefulSetRefusesBadArguments(t *testing.T) {
	const start = "statefulset start --pod-dir=p --replicas-file=r -- --name=b-0 --listen-metrics-urls=http://127.0.0.1:0 " +
		"--advertise-client-urls=http://b-0.invalid:2379 --initial-advertise-peer-urls=http://b-0.invalid:2380 "
	for args, want := range map[string]string{
		"statefulset start":    "--pod-dir",
		start + "--name=other": "must be the pod's name, b-0",
		start + "--wal-dir=w":  "--wal-dir",
		start + "--zonee=a":    "did you mean --zone",
		start + "--advertise-client-urls=http://127.0.0.1:2379": "not a pod's URL",
		"statefulset shrink": "at least 1",
		"statefulset shrink --replicas=3 --endpoints=http://b": "not a pod's URL",
	} {
		var out strings.Builder
		if status := runCommand(strings.Fields(args), &out, &out); status == exitOK || !strings.Contains(out.String(), want) {
			t.Errorf("%s: status %d, %q; want an error with %q", args, status, out.String(), want)
		}
	}
}
