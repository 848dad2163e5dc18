package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

func TestLeadingZeros(t *testing.T) {
	file := filepath.Join(t.TempDir(), "braid.yaml")
	if err := os.WriteFile(file, []byte("max-txn-ops: 010\nblock-cache-bytes: 01000000\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"--max-txn-ops=010", "--block-cache-bytes=01000000"}, {"--config-file", file}} {
		p := parse(t, args)
		warnings := slices.DeleteFunc(p.Notices, func(n Notice) bool { return !strings.Contains(n.Text, "octal") })
		if ops, cache := Lookup("max-txn-ops").value.get(p.Config), Lookup("block-cache-bytes").value.get(p.Config); ops != "8" || cache != "1000000" {
			t.Errorf("%q: etcd's flag is %s and Braid's is %s; want 8 and 1000000", args, ops, cache)
		}
		if len(warnings) != 1 || !strings.Contains(warnings[0].Text, "--max-txn-ops=010 is octal, as in etcd, and means 8") {
			t.Errorf("%q: warnings %v", args, warnings)
		}
	}
}

// A member's name may have an at sign, as that of a systemd instance does.
func TestMemberNameIsNoUserInfo(t *testing.T) {
	const want = "etcd@1=http://a:2380,etcd@2=http://b:2380"
	for value, warns := range map[string]bool{want: false, "etcd@1=http://u:p=@w@a:2380,etcd@2=http://u@b:2380": true} {
		p := parse(t, []string{"--initial-cluster=" + value})
		warned := slices.ContainsFunc(p.Notices, func(n Notice) bool { return strings.Contains(n.Text, "password") })
		if got := Lookup("initial-cluster").value.get(p.Config); got != want || warned != warns {
			t.Errorf("%s: got %s; warned: %v", value, got, warned)
		}
	}
}

func TestEveryDurationTakesDays(t *testing.T) {
	for i := range Table {
		if f := &Table[i]; f.Kind == Duration && f.Fate == Implemented {
			if got := f.value.get(parse(t, []string{"--" + f.Name + "=7d"}).Config); got != fmt.Sprint(7*24*time.Hour) {
				t.Errorf("--%s=7d is %s", f.Name, got)
			}
		}
	}
}

func TestStandbySourceForms(t *testing.T) {
	for args, want := range map[string]string{
		"--standby-of=127.0.0.1:2379":                         "http://127.0.0.1:2379",
		"--standby-of=b:1/,a:1,":                              "http://a:1,http://b:1",
		"--standby-of=https://a:1/,https://a:1":               "https://a:1",
		"--standby-of=a:1,http://b:1 --standby-cacert=ca.crt": "https://a:1,http://b:1",
		"--standby-of=unix:///run/etcd.sock":                  "unix:///run/etcd.sock",
	} {
		if got := types.URLs(parse(t, strings.Fields(args)).Config.Standby.Source).String(); got != want {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
	for _, bad := range []string{",", "a", "http://a:1/v3", "http://root:secret@a:1"} {
		if _, err := Parse([]string{"--standby-of=" + bad}, nil); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", bad, err)
		}
	}
}
