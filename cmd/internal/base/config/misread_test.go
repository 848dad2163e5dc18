package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMisreadSettings(t *testing.T) {
	const inFile = "data-dir: d\n"
	for _, tt := range []struct {
		file, flag, variable string
		notice               string
		refused              bool
	}{
		{"name: a", "", "ETCD_DATA_DIR=d", "ETCD_DATA_DIR is ignored", true},
		{"data-dir:", "", "ETCD_DATA_DIR=d", "ETCD_DATA_DIR is ignored", true},
		{"log-level: warn", "", "ETCD_NAME=a", "ETCD_NAME is ignored", true},
		{inFile, "--client-cert-auth", "", "--client-cert-auth is ignored", true},
		{inFile, "--standby-of=a:1", "", "--standby-of is ignored", true},
		{inFile, "--join=a:1", "", "--join is ignored", true},
		{`join: ""`, "--join=a:1", "", "--join is ignored", true},
		{"join: []", "--join=a:1", "", "--join is ignored", true},
		{`data-dir: ""`, "", "ETCD_DATA_DIR=d", "ETCD_DATA_DIR is ignored", true},
		{"join: b:1", "--join=a:1", "", "--join is ignored", false},
		{inFile, "", "ETCD_JOIN=a:1", "ETCD_JOIN is ignored", true},
		{inFile, "--initial-cluster-state=existing", "", "--initial-cluster-state is ignored", true},
		{inFile, "", "ETCD_DATA_DIR=other", "ETCD_DATA_DIR is ignored", false},
		{inFile, "", "ETCD_NAME=host", "ETCD_NAME is ignored", false},
		{inFile, "--log-level=debug", "", "--log-level is ignored", false},
		{inFile, "--initial-cluster-state=new", "", "--initial-cluster-state is ignored", false},
		{"client-transport-security: {client-cert-auth: false}", "--client-cert-auth", "", "--client-cert-auth is ignored", false},

		{"data_dir: d", "", "", "did you mean data-dir?", true},
		{"peer-transport-security: {client-cert-auht: true}", "", "", "unknown key", true},
		{"name: a\n---\n" + inFile, "", "", "the rest is ignored", true},
		{"---\n" + inFile + "---\n", "", "", "", false},
		{"# nothing", "", "", "is empty", false},
		{"client-transport-security: {ca-file: }", "", "", "unknown key", false},
		{"grpc-additional-server-options: []\nsnapshot-count: 5\nenable-v2: false", "", "", "no effect", false},
		{"name: a\r\ndata-dir: d\r\n", "", "", "", false},
		{"log-rotation-config-json: |\n  {}\n", "", "", "", false},

		{"", "", "ETCD_DATA_DIR=d\r", "carriage return", true},
		{"", "--name=a\r", "", "carriage return", true},
		{"", "--initial-cluster-token=t ", "", "a space", true},
		{"", "--data-dir=\ufeffd", "", "invisible", true},
		{"", "", `ETCD_DATA_DIR="d"`, "quotes", true},
		{"data-dir: |\n  d\n", "", "", "control character", true},
		{"", "--data-dir=my data", "", "", false},
		{"", "--join-password=secret ", "", "", false},
		{"", "--initial-cluster=default=http://localhost:2380\r", "", "", false},
	} {
		var args []string
		if tt.file != "" {
			path := filepath.Join(t.TempDir(), "braid.yaml")
			if err := os.WriteFile(path, []byte(tt.file), 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, "--config-file", path)
		}
		if tt.flag != "" {
			args = append(args, tt.flag)
		}
		p := parse(t, args, tt.variable)
		if notices := fmt.Sprint(p.Notices); !strings.Contains(notices, tt.notice) {
			t.Errorf("%+v: got the notices %s", tt, notices)
		}
		if err := p.Config.CheckUnderstood(); (err != nil) != tt.refused || err != nil && !strings.Contains(err.Error(), tt.notice) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
