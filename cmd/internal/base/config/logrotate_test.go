package config

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// openLog opens the audit log, or else the ordinary one. finish writes what is queued.
func openLog(t *testing.T, args ...string) (log *zap.Logger, finish func(), err error) {
	c := parse(t, args).Config
	if c.AuditLog == "" {
		return c.BuildLogger()
	}
	log, err = c.OpenAuditLog(&AuditLoss{}, prometheus.NewRegistry(), func(stop func(context.Context) error) {
		finish = func() { noError(t, stop(t.Context())) }
	})
	return log, finish, err
}

// messages lists the messages in a file, and describes any line that is not a whole record.
func messages(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return "no file"
	}
	noError(t, err)
	var list []string
	for line := range strings.Lines(string(data)) {
		if m := regexp.MustCompile(`^{.*"(?:msg|method)":"(\w+)"}\n$`).FindStringSubmatch(line); m != nil {
			list = append(list, m[1])
		} else {
			list = append(list, "damaged")
		}
	}
	return strings.Join(list, " ")
}

func awaitMessages(t *testing.T, path, want string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); messages(t, path) != want; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the file has %q, want %q", messages(t, path), want)
		}
	}
}

func copyFile(t *testing.T, from, to string) {
	data, err := os.ReadFile(from)
	noError(t, err)
	if filepath.Ext(to) == ".gz" {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, err = w.Write(data)
		noError(t, err, w.Close())
		data = packed.Bytes()
	}
	noError(t, os.WriteFile(to, data, 0o700))
}

var logFlags = []string{"--audit-log", "--log-outputs", "--enable-log-rotation --log-outputs"}

func TestLogsFollowAnExternalRotation(t *testing.T) {
	for name, rotate := range map[string]func(t *testing.T, path string){
		"create": func(t *testing.T, path string) {
			noError(t, os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o640))
		},
		"nocreate": func(t *testing.T, path string) { noError(t, os.Rename(path, path+".1")) },
		"deletion": func(t *testing.T, path string) { noError(t, os.Remove(path)) },
		"copytruncate": func(t *testing.T, path string) {
			copyFile(t, path, path+".1")
			noError(t, os.Truncate(path, 0))
		},
	} {
		for _, flags := range logFlags {
			t.Run(name+flags, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "log")
				log, finish, err := openLog(t, append(strings.Fields(flags), path)...)
				noError(t, err)
				log.Info("before")
				awaitMessages(t, path, "before")
				rotate(t, path)
				log.Info("after")
				finish()
				// The audit log repeats a record if the file was moved before that write had returned.
				if got := messages(t, path); got != "after" && (got != "before after" || flags != "--audit-log") {
					t.Errorf("the new file has %q", got)
				}
			})
		}
	}
}

func TestAuditLogKeepsRecordsBetweenCopyAndTruncation(t *testing.T) {
	for copied, want := range map[string]string{
		"audit.log.1":           "missed",
		"audit.log-20260301.gz": "missed",
		"audit.1.log":           "missed",
		"unrelated":             "copied missed", // a record is repeated rather than lost
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "audit.log")
		noError(t, os.WriteFile(path+".2", bytes.Repeat([]byte("older\n"), 100), 0o600))
		log, finish, err := openLog(t, "--audit-log", path)
		noError(t, err)
		log.Info("copied")
		awaitMessages(t, path, "copied")
		copyFile(t, path, filepath.Join(dir, copied))
		log.Info("missed")
		awaitMessages(t, path, "copied missed")
		noError(t, os.Truncate(path, 0))
		finish()
		if got := messages(t, path); got != want {
			t.Errorf("with the copy %s, the file has %q, want %q", copied, got, want)
		}
	}
}

func TestAuditLogToAStream(t *testing.T) {
	t.Chdir(t.TempDir())
	r, w, err := os.Pipe()
	noError(t, err)
	defer r.Close()
	stdout, stderr := os.Stdout, os.Stderr
	defer func() { os.Stdout, os.Stderr = stdout, stderr }()
	os.Stdout, os.Stderr = w, w
	names := []string{"stdout", "stderr"}
	if runtime.GOOS == "linux" { // this is to the pipe what /dev/stdout is to the real stream
		names = append(names, fmt.Sprint("/dev/fd/", w.Fd()))
	}
	for _, name := range names {
		log, finish, err := openLog(t, "--audit-log", name)
		if err != nil {
			t.Error(err)
			continue
		}
		log.Info("record")
		finish()
	}
	noError(t, w.Close())
	out, err := io.ReadAll(r)
	noError(t, err)
	if n := strings.Count(string(out), `"method":"record"}`+"\n"); n != len(names) {
		t.Errorf("the stream has %d records, want %d", n, len(names))
	}
	if files, err := os.ReadDir("."); err != nil || len(files) > 0 {
		t.Errorf("created %v, %v", files, err)
	}
}

func TestLogThatCannotBeOpenedIsLeftAlone(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "log")
	if os.Geteuid() != 0 {
		noError(t, os.WriteFile(path, nil, 0o400))
	} else { // root may write to any file but a running program
		shell, err := exec.LookPath("sh")
		noError(t, err)
		copyFile(t, shell, path)
		running := &exec.Cmd{Path: path, Args: []string{"sh"}}
		stdin, err := running.StdinPipe()
		noError(t, err, running.Start())
		defer func() { noError(t, stdin.Close(), running.Wait()) }()
	}
	for _, flags := range logFlags {
		if _, finish, err := openLog(t, append(strings.Fields(flags), path)...); err == nil {
			finish()
			t.Errorf("%s was accepted", flags)
		}
		if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
			t.Fatalf("%s left %v, %v", flags, files, err)
		}
	}
}

func TestLogNamedLikeADirectoryIsRefused(t *testing.T) {
	for _, flags := range logFlags {
		dir := t.TempDir()
		if _, finish, err := openLog(t, append(strings.Fields(flags), dir+"/absent/")...); err == nil {
			finish()
			t.Errorf("%s was accepted", flags)
		}
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("%s created %v, %v", flags, files, err)
		}
	}
}
