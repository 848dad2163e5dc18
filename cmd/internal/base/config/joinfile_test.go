package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestJoinBesideAFile(t *testing.T) {
	const join = "--join=http://10.0.0.1:2379"
	write := func(text string) string {
		path := filepath.Join(t.TempDir(), "braid.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	without, with := write("name: m4\n"), write("name: m4\njoin: http://10.0.0.2:2379\n")
	for name, c := range map[string]struct {
		args, environ []string
		refused       bool
	}{
		"file as a flag":     {[]string{"--config-file", without, join}, nil, true},
		"file as a variable": {[]string{join}, []string{"ETCD_CONFIG_FILE=" + without}, true},
		"join as a variable": {[]string{"--config-file", without}, []string{"ETCD_JOIN=http://10.0.0.1:2379"}, true},
		"the file joins too": {[]string{"--config-file", with, join}, nil, false},
		"another flag":       {[]string{"--config-file", without, "--name=m5"}, nil, false},
	} {
		_, err := Parse(c.args, c.environ)
		if c.refused != (err != nil) || c.refused && !strings.Contains(err.Error(), "put join and its credentials in "+without) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
