package rules

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestAlertsHaveRunbooks(t *testing.T) {
	read := func(name string) string {
		data, err := os.ReadFile(filepath.Join(root, "docs", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	runbook := regexp.MustCompile(`runbook_url: \S+/manual/(\S+)#(\S+)`)
	alerts := strings.Split(read("operations/prometheus-alerts.yaml"), "- alert: ")[1:]
	if len(alerts) == 0 {
		t.Fatal("no alerts found")
	}
	for _, alert := range alerts {
		name, _, _ := strings.Cut(alert, "\n")
		if m := runbook.FindStringSubmatch(alert); m == nil {
			t.Errorf("%s has no runbook", name)
		} else if page := read(m[1]); !anchors(page)[m[2]] || !strings.Contains(page, "`"+name+"`") {
			t.Errorf("%s#%s does not describe %s", m[1], m[2], name)
		}
	}
}
