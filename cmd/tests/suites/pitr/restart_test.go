package pitr

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// Each command of the harness has a new temporary directory, as after a reboot.
func TestRestartAfterRebootNoticesALostVolume(t *testing.T) {
	t.Parallel()
	source, v := newBraid(t, 1).start(), newVolume(t)
	v.env = []string{"HOME=" + t.TempDir()}
	v.backup(source).await(source.put("k", "first")).stop()
	bare := t.TempDir()
	v.mount(bare)
	v.refuses("the repository has disappeared", "backup", continuous(source)...)
	if left := files(t, bare); len(left) > 0 {
		t.Errorf("the mount point has %v", left)
	}
	v.mount(v.disk)
	v.env = nil // a container that has lost its own files
	v.backup(source).await(source.put("k", "last")).stop()
	v.expect("k=last")
}

func TestRestartKeepsTheSpool(t *testing.T) {
	t.Parallel()
	source, v, home := newBraid(t, 1).start(), newVolume(t), t.TempDir()
	identity, recipient := newKey(t)
	v.env = []string{"HOME=" + home, "TMPDIR=" + home}
	b := v.backup(source, "--encrypt-to", recipient).await(source.put("k", "first"))
	v.mount(t.TempDir())
	b.awaitLog("the repository has disappeared") // from here on, the spool only grows
	secret := rand.Text()
	away := source.put("k", secret)
	filler := make([]byte, 100_000)
	rand.Read(filler)
	source.put("filler", string(filler))
	b.awaitMetric("braid_backup_spool_bytes", patience, func(v float64) bool { return v > 50_000 })
	b.signal(syscall.SIGTERM)
	b.exits(1, "stopped before the newest changes were stored")
	for path, content := range files(t, home) {
		if strings.Contains(content, secret) {
			t.Errorf("%s has a value", path)
		}
	}
	v.refuses("the repository has disappeared", "backup", continuous(source, "--encrypt-to", recipient)...)

	tc.Value(source.client.Delete(t.Context(), "filler"))(t)
	last := source.put("k", "last")
	tc.Value(source.client.Compact(t.Context(), last))(t)
	v.mount(v.disk)
	v.backup(source, "--encrypt-to", recipient).await(last).stop()
	if left := files(t, home); len(left) != 1 {
		t.Errorf("%d files are left beside the record of the last run", len(left)-1)
	}
	v.flags = []string{"--identity-file", identity}
	v.run("backup", "--verify")
	v.expect("k="+secret, toRevision(away))
	v.expect("k=last")
}

// lastPuts returns the hash of the puts in the last revision, as the catalog shows it.
func (r *repository) lastPuts() string {
	var catalog struct {
		Logs []struct {
			Tip struct{ Cursor struct{ Puts string } }
		}
	}
	_, body, _ := strings.Cut(r.checkpoints(), "\n")
	tc.Must(r.t, json.NewDecoder(strings.NewReader(body)).Decode(&catalog))
	return catalog.Logs[0].Tip.Cursor.Puts
}

func TestRestartOfAnEncryptedBackup(t *testing.T) {
	t.Parallel()
	source, plain, r := newBraid(t, 1).start(), newRepository(t), newRepository(t)
	identity, recipient := newKey(t)
	encrypt, home := "--encrypt-to="+recipient, []string{"HOME=" + t.TempDir()}
	reader := &repository{t: t, location: r.location, flags: []string{"--identity-file", identity}}
	r.env = home
	first := source.put("pin", "0000")
	r.backup(source, encrypt).await(first).stop()
	pin := source.put("pin", "1234")
	r.backup(source, encrypt).await(pin).stop()
	if ranges := r.list(); len(ranges) != 1 || len(ranges[0].FullBackups) != 1 {
		t.Errorf("a restart with its record left %+v", ranges)
	}
	plain.backup(source).await(pin).stop()
	if guess := plain.lastPuts(); strings.Contains(r.checkpoints(), guess) {
		t.Fatalf("the catalog confirms the hash %s of a guess", guess)
	}

	// The history now differs in nothing but that value.
	source.wipe()
	reader.run("restore", toRevision(first), "--keep-revision", "--data-dir", source.Nodes[0].DataDir())
	source.start().put("pin", "9999")
	r.refuses("has other changes than before", "backup", continuous(source, encrypt)...)

	tc.Must(t, os.RemoveAll(strings.TrimPrefix(home[0], "HOME=")+"/.local"))
	b := r.backup(source, encrypt)
	bounds.Eventually(t, "a second full backup", func(context.Context) error {
		if ranges := r.list(); len(ranges) != 1 || len(ranges[0].FullBackups) != 2 {
			return fmt.Errorf("listed %+v", ranges)
		}
		return nil
	})
	b.stop()
	reader.expect("pin=9999")
}
