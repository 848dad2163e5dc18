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

// etcdctl aborts if a flag repeats an exported variable, and operators follow several runbooks in one shell.
func TestRunbooksWorkInSequence(t *testing.T) {
	pages, err := filepath.Glob(filepath.Join(root, "docs/operations/*.md"))
	if err != nil {
		t.Fatal(err)
	}
	texts, exported := map[string]string{}, map[string]bool{}
	for _, page := range append(pages, filepath.Join(root, "README.md")) {
		data, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		texts[page] = strings.ReplaceAll(string(data), "\\\n", " ")
		for _, m := range regexp.MustCompile(`export ETCDCTL_(\w+)=`).FindAllStringSubmatch(texts[page], -1) {
			exported["--"+strings.ToLower(strings.ReplaceAll(m[1], "_", "-"))] = true
		}
	}
	if !exported["--endpoints"] {
		t.Fatal("no runbook exports the endpoints")
	}
	for page, text := range texts {
		for _, command := range regexp.MustCompile("etcdctl [^`\n]*").FindAllString(text, -1) {
			for flag := range exported {
				if strings.Contains(command, flag) {
					t.Errorf("%s: %q conflicts with the variable that runbooks export for %s", filepath.Base(page), command, flag)
				}
			}
		}
	}
}
