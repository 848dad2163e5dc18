// Package embed replaces etcd's package of that name in Kubernetes' storage tests. It has only what those tests use,
// and runs the binary that STORAGE_SERVER names in place of an embedded etcd.
package embed

import (
	"bufio"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"
)

// Config has etcd's field names.
type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                         transport.TLSInfo
	UnsafeNoFsync                         bool
	WatchProgressNotifyInterval           time.Duration
	MaxRequestBytes                       uint
	QuotaBackendBytes                     int64
	ZapLoggerBuilder                      func(*Config) error // unused: the server has its own log
}

func NewConfig() *Config { return &Config{Name: "default", MaxRequestBytes: 1536 << 10} }

func NewZapLoggerBuilder(*zap.Logger) func(*Config) error { return nil }

func (c *Config) InitialClusterFromName(name string) string {
	return types.URLsMap{name: c.AdvertisePeerUrls}.String()
}

// ClientURLs lets Config stand in for etcd's cluster type.
func (c *Config) ClientURLs() []string { return types.URLs(c.AdvertiseClientUrls).StringSlice() }

func (c *Config) flags() []string {
	tls := &c.ClientTLSInfo
	return []string{
		"--name=" + c.Name, "--data-dir=" + c.Dir,
		"--listen-peer-urls=" + types.URLs(c.ListenPeerUrls).String(),
		"--initial-advertise-peer-urls=" + types.URLs(c.AdvertisePeerUrls).String(),
		"--initial-cluster=" + c.InitialClusterFromName(c.Name),
		"--listen-client-urls=" + types.URLs(c.ListenClientUrls).String(),
		"--advertise-client-urls=" + types.URLs(c.AdvertiseClientUrls).String(),
		"--cert-file=" + tls.CertFile, "--key-file=" + tls.KeyFile, "--trusted-ca-file=" + tls.TrustedCAFile,
		fmt.Sprint("--client-cert-auth=", tls.ClientCertAuth),
		fmt.Sprint("--unsafe-no-fsync=", c.UnsafeNoFsync),
		fmt.Sprint("--watch-progress-notify-interval=", c.WatchProgressNotifyInterval),
		fmt.Sprint("--max-request-bytes=", c.MaxRequestBytes),
		fmt.Sprint("--quota-backend-bytes=", c.QuotaBackendBytes),
	}
}

// Etcd is a server process.
type Etcd struct {
	Server *Etcd // itself: etcd splits these methods over two types

	cfg   *Config
	cmd   *exec.Cmd
	ready chan struct{}
	errs  chan error
	once  sync.Once
}

// StartEtcd returns once the server is ready, or with its log if it exits first.
func StartEtcd(cfg *Config) (*Etcd, error) {
	e := &Etcd{cfg: cfg, cmd: exec.Command(os.Getenv("STORAGE_SERVER"), cfg.flags()...), ready: make(chan struct{}), errs: make(chan error)}
	e.Server = e
	e.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	stderr, err := e.cmd.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := e.cmd.Start(); err != nil {
		return nil, fmt.Errorf("STORAGE_SERVER: %w", err)
	}
	defer time.AfterFunc(time.Minute, e.Close).Stop()
	var log strings.Builder
	for lines := bufio.NewScanner(io.TeeReader(stderr, &log)); lines.Scan(); {
		if strings.Contains(lines.Text(), "ready to serve client requests") {
			go io.Copy(io.Discard, stderr) // ends with the process
			close(e.ready)
			return e, nil
		}
	}
	e.Close()
	return nil, fmt.Errorf("server failed to start:\n%s", &log)
}

func (e *Etcd) ReadyNotify() <-chan struct{} { return e.ready }
func (e *Etcd) Err() <-chan error            { return e.errs }
func (e *Etcd) Cluster() *Config             { return e.cfg }
func (e *Etcd) Stop()                        { e.Close() }

// Close stops the server and waits for it. After SIGTERM, a stand-in can still check and remove its cluster.
func (e *Etcd) Close() {
	e.once.Do(func() {
		_ = e.cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		_ = e.cmd.Wait()                          // a stand-in records its own failures
		close(e.errs)
	})
}
