// Package s3server runs a real S3 server, SeaweedFS, on loopback, and a proxy that breaks requests to it.
// A Server belongs to one goroutine, apart from the methods that read and change objects.
package s3server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/proc"
)

// The server's only credentials, and its bucket.
const (
	AccessKey = "test-access-key"
	SecretKey = "test-secret-key"
	Bucket    = "backups"
)

var portFlags = []string{"s3.port", "s3.port.grpc", "filer.port", "filer.port.grpc", "master.port", "master.port.grpc", "volume.port", "volume.port.grpc"}

// Server is one SeaweedFS process with its data.
type Server struct {
	bin, dir string
	addrs    map[string]string // by port flag
	program  *proc.Program     // nil before the first start
}

// Start runs a server with an empty bucket until the test ends. It skips the test if SeaweedFS is not installed.
func Start(t testing.TB) *Server {
	t.Helper()
	s, err := New(t.TempDir())
	if errors.Is(err, ErrNotInstalled) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Kill)
	return s
}

// New is Start for a server that several tests share. The caller must Kill it.
func New(dir string) (*Server, error) {
	bin, err := weed()
	if err != nil {
		return nil, err
	}
	addrs, err := proc.FreeAddrs(len(portFlags))
	if err != nil {
		return nil, err
	}
	s := &Server{bin: bin, dir: dir, addrs: map[string]string{}}
	for i, flag := range portFlags {
		s.addrs[flag] = addrs[i]
	}
	config := fmt.Sprintf(`{"identities": [{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin"]}]}`, AccessKey, SecretKey)
	if err := os.WriteFile(filepath.Join(dir, "s3.json"), []byte(config), 0o600); err != nil {
		return nil, err
	}
	return s, s.Restart()
}

// Endpoint returns the server's URL.
func (s *Server) Endpoint() string { return "http://" + s.addrs["s3.port"] }

// Flags returns the flags that point braid at the server.
func (s *Server) Flags() []string { return []string{"--s3-endpoint=" + s.Endpoint()} }

// Env returns the credentials. It also sets the default endpoint, so that a test that forgets Flags stays on loopback.
func (s *Server) Env() []string {
	return []string{"AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey, "AWS_SESSION_TOKEN=", "AWS_ENDPOINT_URL_S3=" + s.Endpoint()}
}

// URL returns the s3:// URL of a prefix in the bucket.
func (s *Server) URL(prefix string) string { return "s3://" + Bucket + "/" + prefix }

// Restart kills the server if it runs, starts it on the same ports and data, and waits until it stores objects.
// That takes about 15 idle seconds, so tests should share a server.
func (s *Server) Restart() error {
	s.Kill()
	args := []string{"-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.preStopSeconds=0", "-volume.minFreeSpace=100MiB",
		"-filer", "-filer.localSocket=filer.sock", "-s3", "-s3.localSocket=s3.sock", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.iam=false"}
	for _, flag := range portFlags {
		args = append(args, "-"+flag+"="+s.port(flag))
	}
	log, err := os.OpenFile(s.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	cmd := exec.Command(s.bin, args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"HOME=" + s.dir, "TMPDIR=" + s.dir, "WEED_MASTER_VOLUME_GROWTH_COPY_1=1"}
	s.program, err = proc.Supervise(cmd, log)
	if err != nil {
		return err
	}
	if err := s.waitReady(); err != nil {
		s.Kill()
		text, readErr := os.ReadFile(s.logPath())
		return errors.Join(fmt.Errorf("SeaweedFS did not start: %w\n%s", err, text[max(0, len(text)-4096):]), readErr)
	}
	return nil
}

func (s *Server) logPath() string { return filepath.Join(s.dir, "weed.log") }

func (s *Server) waitReady() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var last error
	err := proc.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		if err := s.program.Alive(); err != nil {
			return false, err
		}
		// The first write creates the bucket and a volume. Only the second waits for the end of the warm-up.
		if _, last = request(http.MethodGet, s.Endpoint()+"/status", nil); last == nil {
			last = errors.Join(s.Put("ready", []byte("first")), s.Put("ready", []byte("second")))
		}
		return last == nil, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return s.Delete("ready")
}

// Stop asks the server to shut down. It kills it after two seconds, because SeaweedFS would wait another half minute
// for its own internal connections.
func (s *Server) Stop() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_ = s.program.End(ctx, syscall.SIGTERM) // the timeout is the usual outcome
	s.Kill()
}

// Kill ends the server at once.
func (s *Server) Kill() {
	if s.program == nil {
		return
	}
	_ = s.program.Kill() // a child can always be signalled
	// No flag moves these sockets into the server's directory. One that remains does no harm.
	for _, service := range []string{"s3", "filer", "master", "volume"} {
		_ = os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%s.sock", service, s.port(service+".port.grpc")))
	}
}

func (s *Server) port(flag string) string { return strings.TrimPrefix(s.addrs[flag], "127.0.0.1:") }
