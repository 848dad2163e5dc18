package config

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestAuditLogIsPrivateAndRotated(t *testing.T) {
	dir := t.TempDir()
	file, link, log := filepath.Join(dir, "audit.log"), filepath.Join(dir, "link"), filepath.Join(dir, "braid.log")
	if err := errors.Join(os.WriteFile(file, []byte("old\n"), 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	var stop func(context.Context) error
	var metrics *prometheus.Registry
	open := func(path string) (*zap.Logger, error) {
		metrics = prometheus.NewRegistry()
		c := parse(t, []string{"--log-outputs", log, "--log-rotation-config-json", `{"maxsize": 1}`}, "ETCD_AUDIT_LOG="+path).Config
		return c.OpenAuditLog(&AuditLoss{}, metrics, func(f func(context.Context) error) { stop = f })
	}
	for path, want := range map[string]string{dir: "regular file", link: "regular file", log: "of its own", file + "/x": "not a directory"} {
		if _, err := open(path); err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "--audit-log: ") {
			t.Errorf("%s: got %v, want %q", path, err, want)
		}
	}
	for _, path := range []string{file, filepath.Join(dir, "audit2.log")} {
		audit, err := open(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{600 << 10, 2 << 20, 600 << 10} { // the file refuses the second
			audit.Info(strings.Repeat("x", size))
		}
		if err := stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got, err := metrics.Gather(); err != nil || got[0].Metric[0].Counter.GetValue() != 1 {
			t.Errorf("got %v, %v; want one dropped record", got, err)
		}
	}
	files, err := filepath.Glob(filepath.Join(dir, "audit*"))
	if err != nil || len(files) != 4 {
		t.Fatalf("got %q, %v; want four files", files, err)
	}
	for _, path := range files {
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v; want mode 0600", path, info, err)
		}
	}
}

func TestFullAuditQueueDropsAndCounts(t *testing.T) {
	dropped := &AuditLoss{}
	q := &auditQueue{lines: make(chan []byte, 3), loss: dropped}
	for _, size := range []int{5 << 20, 5 << 20, 1, 2, 3} {
		if n, err := q.Write(make([]byte, size)); n != size || err != nil {
			t.Fatal(n, err)
		}
	}
	if dropped.records.Load() != 2 || q.gap.Load() != 2 || q.bytes.Load() != 5<<20+1+2 {
		t.Errorf("dropped %d and holds %d bytes; want the second and the last dropped", dropped.records.Load(), q.bytes.Load())
	}
}

// fillingDisk takes as many bytes of each write as room says.
type fillingDisk struct {
	room []int
	text string
}

func (d *fillingDisk) Write(p []byte) (int, error) {
	n := min(len(p), d.room[0])
	d.room, d.text = d.room[1:], d.text+string(p[:n])
	if n < len(p) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func TestAuditLogResumesOnANewLineAfterAFullDisk(t *testing.T) {
	dropped, disk := &AuditLoss{}, &fillingDisk{room: []int{99, 2, 0, 99, 99, 0, 0}}
	q := &auditQueue{lines: make(chan []byte, 7), loss: dropped}
	for _, line := range []string{"one\n", "two\n", "three\n", "four\n", "five\n", "six\n"} {
		q.lines <- []byte(line)
	}
	q.lines <- nil
	core, logs := observer.New(zap.ErrorLevel)
	q.drain(disk, zap.New(core))
	if logs.FilterField(zap.Int64("dropped", 1)).Len() != 1 {
		t.Errorf("the loss of the last record was not logged: %v", logs.All())
	}
	if want := "one\ntw\n{\"dropped\":2}\nfour\nfive\n"; disk.text != want || dropped.records.Load() != 3 {
		t.Errorf("wrote %q and dropped %d; want %q and 3", disk.text, dropped.records.Load(), want)
	}
}
