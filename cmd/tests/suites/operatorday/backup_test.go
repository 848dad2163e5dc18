package operatorday

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// backup is a continuous backup under a supervisor, and what its repository must be able to restore.
type backup struct {
	day    *day
	volume *volume
	// stop ends the supervisor, and the process with a signal. It is nil while they are stopped.
	stop func(syscall.Signal)
	// listed has the revisions that the repository has listed. Its retention is longer than the test.
	listed map[int64]bool
	// current is the revision at which the backup was last seen to be current.
	current int64
	// mayLose says that the source was compacted since, while the backup could be behind.
	mayLose bool
}

func (b *backup) healthy() bool {
	return b.stop != nil && b.volume.mounted && !b.volume.full && !b.day.lockedOut()
}

func (b *backup) resume() {
	if b.stop != nil {
		return
	}
	d := b.day
	log, work := d.openLog("backup.log"), d.t.TempDir()
	args := []string{
		"backup", filepath.Join(b.volume.mountPoint, "repository"), "--continuous", "--interval=100ms",
		"--full-interval=10s", "--work-dir=" + work, "--endpoints=" + d.source.urls(), "--user=copier:" + copierPassword,
	}
	if b.current > 0 {
		// The work directory is new, so only this flag tells an unmounted volume from a new one.
		args = append(args, "--require-repository")
	}
	ctx, cancel := context.WithCancel(d.t.Context())
	signal, done := make(chan syscall.Signal, 1), make(chan struct{})
	go func() {
		defer close(done)
		defer log.Close()
		for ctx.Err() == nil {
			cmd := exec.CommandContext(ctx, d.braid, args...)
			cmd.Env, cmd.Stdout, cmd.Stderr = []string{}, log, log
			cmd.Cancel = func() error {
				select {
				case sig := <-signal:
					return cmd.Process.Signal(sig)
				default:
					return cmd.Process.Kill()
				}
			}
			fmt.Fprintln(log, "supervisor: the backup ended:", cmd.Run())
			_ = proc.Wait(ctx, 500*time.Millisecond) // the loop checks ctx
		}
	}()
	d.t.Cleanup(func() { <-done })
	b.stop = func(sig syscall.Signal) {
		signal <- sig
		cancel()
		<-done
		b.stop = nil
	}
}

func (b *backup) halt(sig syscall.Signal) {
	if b.stop != nil {
		b.stop(sig)
	}
}

func (b *backup) repository() string { return filepath.Join(b.volume.device, "repository") }

type restoreRange struct {
	FromRevision, ToRevision int64
	FullBackups              []struct{ Revision int64 }
}

// list also checks that no point has been lost.
func (b *backup) list() ([]restoreRange, error) {
	out, err := b.day.command("restore", b.repository(), "--list", "-o", "json").Result()
	var list struct{ Ranges []restoreRange }
	if err == nil {
		err = json.Unmarshal([]byte(out), &list)
	}
	if err != nil {
		return nil, err
	}
	for rev := range b.listed {
		if !slices.ContainsFunc(list.Ranges, func(r restoreRange) bool { return r.FromRevision <= rev && rev <= r.ToRevision }) {
			b.day.t.Fatalf("revision %d is no longer listed: %+v", rev, list.Ranges)
		}
	}
	for _, r := range list.Ranges {
		for rev := r.FromRevision; rev <= r.ToRevision; rev++ {
			b.listed[rev] = true
		}
	}
	return list.Ranges, nil
}

// awaitCurrent waits until the source's revision is listed, and checks that there is no needless hole before it.
func (b *backup) awaitCurrent() {
	t, head := b.day.t, b.day.source.revision()
	t.Helper()
	bounds.Eventually(t, "waiting for the backup", func(context.Context) error {
		ranges, err := b.list()
		if err == nil && !b.listed[head] {
			err = fmt.Errorf("revision %d is not listed: %+v", head, ranges)
		}
		return err
	})
	for rev := b.current + 1; b.current > 0 && !b.mayLose && rev < head; rev++ {
		if !b.listed[rev] {
			t.Fatalf("revision %d is in a hole, although the backup was current before each compaction", rev)
		}
	}
	b.current, b.mayLose = head, false
}

// awaitFull waits for a full backup that began after now.
func (b *backup) awaitFull() {
	t := b.day.t
	t.Helper()
	fulls := func() []string {
		names, err := filepath.Glob(filepath.Join(b.repository(), "full", "*", "manifest.json"))
		tc.Must(t, err)
		return names
	}
	now := time.Now()
	bounds.Eventually(t, "waiting for a full backup", func(context.Context) error {
		for _, name := range fulls() {
			if info, err := os.Stat(name); err == nil && info.ModTime().After(now) {
				return nil
			}
		}
		return errors.New("there is no new one")
	})
}
