package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLogRotationChecksItsFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	file := filepath.Join(dir, "braid.log")
	logTo := func(path, settings string) error {
		args := []string{"--enable-log-rotation", "--log-outputs", path, "--log-rotation-config-json", settings}
		lg, done, err := parse(t, args).Config.BuildLogger()
		if err == nil {
			lg.Info("hello")
			done()
		}
		return err
	}
	for range 2 {
		if err := logTo(file, "{}"); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct{ path, settings, want string }{
		{filepath.Join(file, "x"), "{}", "not a directory"},
		{file, `{"maxsize": -1}`, "must not be negative"},
		{dir, "{}", "is a directory"},
	} {
		if err := logTo(tc.path, tc.settings); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s with %s: got %v, want %q", tc.path, tc.settings, err, tc.want)
		}
	}
	if got, err := os.ReadFile(file); err != nil || strings.Count(string(got), "hello") != 2 {
		t.Errorf("log has %q, %v; want two lines", got, err)
	}
}
