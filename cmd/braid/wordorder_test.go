package main

import (
	"strings"
	"testing"
)

func TestMisplacedWords(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--endpoints ftp://x store list":                                  "the scheme must be",
		"--insecure-skip-tls-verify -w json --endpoint=ftp://x pd status": "the scheme must be",
		"--user store:pw --endpoints ftp://x region list":                 "the scheme must be",
		"--dir x cluster status":                                          "braid cluster start --dir x",
		"--endpoints x put a b":                                           `run "etcdctl put"`,
		"--endpoints x stor list":                                         "did you mean store?",
		"--name store --dta-dir x":                                        "did you mean --data-dir?",
		"--name gateway --version":                                        "etcd Version",
		"start":                                                           `a node is started with flags alone`,
		"start --nodes 3":                                                 `"braid cluster start"`,
		"stop":                                                            `"braid cluster stop"`,
		"split k":                                                         `"braid region split"`,
		"braid.yaml":                                                      "--config-file braid.yaml",
	} {
		if out, _ := program(t, "idle", strings.Fields(args)...).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("braid %s: got %q, want %q", args, out, want)
		}
	}
}

func TestBackupTakesSizeUnits(t *testing.T) {
	flags := backupCommand().Flags()
	if err := flags.Set("range-bytes", "64MiB"); err != nil || flags.Lookup("range-bytes").Value.String() != "67108864" {
		t.Errorf("got %v, %v", flags.Lookup("range-bytes").Value, err)
	}
}
