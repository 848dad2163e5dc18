package config

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestBlockedPipeBlocksNobody(t *testing.T) {
	pipe, file := filepath.Join(t.TempDir(), "pipe"), filepath.Join(t.TempDir(), "log")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(pipe, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	lg, closeLog, err := parse(t, []string{"--log-outputs", pipe + "," + file}).Config.BuildLogger()
	if err != nil {
		t.Fatal(err)
	}
	logged := make(chan struct{})
	go func() {
		for range 100 {
			lg.Info(strings.Repeat("x", 64<<10))
		}
		lg.Error("fatal error")
		close(logged)
		closeLog()
	}()
	select {
	case <-logged:
	case <-time.After(30 * time.Second):
		t.Fatal("logging waits for the pipe's reader")
	}
	text, err := io.ReadAll(reader)
	if err != nil || !strings.Contains(string(text), `"dropped":`) || !strings.HasSuffix(string(text), "\"fatal error\"}\n") {
		t.Errorf("the pipe lacks the count of dropped lines or the last line: %v", err)
	}
}
