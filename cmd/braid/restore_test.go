package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/base/disk/datadir"
)

func TestRestoreFlags(t *testing.T) {
	dir, _ := etcdfixture.Unpack(t, "3.7")
	t.Chdir(dir)
	const cluster = " --initial-cluster a=https://127.0.0.1:1,b=https://127.0.0.1:2"
	for _, tc := range []struct {
		args   string
		status int
		output string
	}{
		{"restore snapshot.db --name a --initial-advertise-peer-urls https://127.0.0.1:1 --initial-cluster-token t --wal-dir w --initial-memory-map-size 1" + cluster, exitOK, "into a.braid"},
		{"restore snapshot.db --name alone --region-split-keys m,0x01", exitOK, "into alone.braid"},
		{"restore snapshot.db --name b --data-dir three --region-replicas 3" + cluster, exitOK, "will have 3 replicas per region"},
		{"restore snapshot.db --name c" + cluster, exitUsage, `couldn't find local name "c"`},
		{"restore snapshot.db --name b --initial-advertise-peer-urls https://127.0.0.1:1" + cluster, exitUsage, "missing from"},
		{"restore snapshot.db --name b --region-replicas 2" + cluster, exitUsage, "must be 3, 5 or 7"},
		{"restore snapshot.db --region-replicas 4", exitUsage, "must be 3, 5 or 7"},
		{"restore snapshot.db --data-dir unknown", exitOK, "does not record its number of replicas per region; assuming 5"},
		{"restore snapshot.db --region-split-keys a,a", exitUsage, "given twice"},
		{"restore snapshot.db --region-split-keys a --single-group", exitUsage, "exclude each other"},
		{"restore killed --prefix= --to-revision 2", exitUsage, "--prefix is empty"},
		{`restore killed --prefix /a\q --to-revision 2`, exitUsage, "invalid escape"},
		{"restore killed --prefix /a/", exitUsage, "--prefix needs --to-time"},
		{"restore killed --prefix /a/ --to-revision 2 --to-time 1m", exitUsage, "exclude each other"},
		{"restore killed --prefix /a/ --to-revision 2 --data-dir d", exitUsage, "--data-dir does not apply"},
		{"restore killed --prefix /a/ --to-revision 2 --keep-revision", exitUsage, "--keep-revision does not apply"},
		{"restore killed --prefix /a/ --list", exitUsage, "--list does not apply"},
		{"restore killed --prefix /a/ --to-revision 2 --endpoints=", exitUsage, "--endpoints is empty"},
		{"restore killed --prefix /a/ --to-revision 2", exitError, "needs a repository"},
		{"restore snapshot.db --dry-run", exitUsage, "--dry-run needs --prefix"},
		{"restore snapshot.db --endpoints 127.0.0.1:1", exitUsage, "--endpoints needs --prefix"},
		{"restore killed --etcd-snapshot=", exitUsage, "--etcd-snapshot is empty"},
		{"restore killed --include-prefix /a/", exitUsage, "needs --etcd-snapshot"},
		{"restore killed --etcd-snapshot e.db --exclude-prefix=", exitUsage, "--exclude-prefix is empty"},
		{"restore killed --etcd-snapshot e.db --prefix /a/ --to-revision 2", exitUsage, "use --include-prefix"},
		{"restore killed --etcd-snapshot e.db --bump-revision 2", exitUsage, "pass it to"},
		{"restore killed --etcd-snapshot e.db --data-dir d", exitUsage, "--data-dir does not apply"},
		{"restore killed --etcd-snapshot e.db --etcd-quota 0", exitUsage, "must be positive"},
		{"restore killed --etcd-snapshot e.db", exitError, "is not a backup"},
		{"restore snapshot.db --etcd-snapshot e.db", exitError, "is a file"},
		{"restore killed", exitError, "is not a backup"},
		{"backup snapshot.db --verify", exitError, "etcdutl snapshot status"},
		{"backup killed --verify", exitError, "is not a backup"},
	} {
		var out bytes.Buffer
		if status := runCommand(strings.Fields(tc.args), &out, &out); status != tc.status || !strings.Contains(out.String(), tc.output) {
			t.Errorf("%s: status %d, %q; want %d, %q", tc.args, status, &out, tc.status, tc.output)
		}
	}
	if made, err := filepath.Glob("*.braid"); err != nil || len(made) != 2 {
		t.Errorf("created %v, %v", made, err)
	}
	if r, err := datadir.ReadRestored("a.braid"); err != nil || r.Cluster == nil || len(r.Cluster.Founders) != 2 {
		t.Errorf("recorded %+v, %v; want two founders", r, err)
	}
	if r, err := datadir.ReadRestored("alone.braid"); err != nil || fmt.Sprintf("%q", r.SplitKeys) != `["\x01" "m"]` {
		t.Errorf("recorded %+v, %v; want two split keys", r, err)
	}
}

func TestRestoreBesideEtcdsDefaultDirectory(t *testing.T) {
	dir, _ := etcdfixture.Unpack(t, "3.7")
	t.Chdir(dir)
	if err := os.Rename("killed", "default.etcd"); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{"restore snapshot.db --data-dir x": "into x", "restore snapshot.db": "into default.braid"} {
		if status, stdout, stderr := runLine(args); status != exitOK || !strings.Contains(stdout, want) {
			t.Errorf("%s: status %d, %q, %q", args, status, stdout, stderr)
		}
	}
}

func TestFailuresNameTheirCause(t *testing.T) {
	for want, err := range map[string]error{
		"restore cancelled":             explainRestore(context.Canceled, "from", "to"),
		"disk space to restore into to": explainRestore(syscall.ENOSPC, "from", "to"),
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
