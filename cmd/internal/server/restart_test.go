package server

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"braid/cmd/internal/base/config"
)

func TestNoRestartOnEmptiedDirectory(t *testing.T) {
	const marker = "RESTART_TEST_RAN"
	if os.Getenv(marker) != "" {
		t.Fatal("the process has restarted")
	}
	t.Setenv(marker, "1")
	if err := restart(&config.Parsed{Config: &config.Config{DataDir: t.TempDir()}}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}
