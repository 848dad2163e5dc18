// Package kube runs Kubernetes' control plane as processes on loopback, and talks to it.
package kube

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"braid/cmd/tests/proc"
)

// Config says how to start a kube-apiserver.
type Config struct {
	Programs  string   // the directory with Kubernetes' binaries
	Dir       string   // for keys, and a log NAME.log of each program
	Servers   string   // the value of --etcd-servers
	Args, Env []string // added to kube-apiserver's
	RBAC      bool     // otherwise every user may do everything
}

// ControlPlane is a kube-apiserver and whatever runs on it. The goroutine that started it owns it.
type ControlPlane struct {
	API      *API
	cfg      Config
	programs []*proc.Program
}

// Start runs a kube-apiserver and waits until it is ready.
func Start(ctx context.Context, cfg Config) (*ControlPlane, error) {
	c := &ControlPlane{cfg: cfg}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	if err := writeKeys(cfg.Dir); err != nil {
		return nil, err
	}
	addrs, err := proc.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addrs[0])
	if err != nil {
		return nil, err
	}
	c.API = NewAPI(addrs[0])
	authorization := "AlwaysAllow"
	if cfg.RBAC {
		authorization = "RBAC"
	}
	err = c.launch("kube-apiserver", cfg.Env, append([]string{
		"--etcd-servers=" + cfg.Servers, "--bind-address=" + host, "--secure-port=" + port,
		"--advertise-address=192.0.2.1", // may not be a loopback; nothing dials it
		"--cert-dir=" + cfg.Dir, "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file=" + c.path("sa.pub"), "--service-account-signing-key-file=" + c.path("sa.key"),
		"--service-cluster-ip-range=10.0.0.0/24", "--authorization-mode=" + authorization,
		"--token-auth-file=" + c.path("tokens.csv"), "--disable-admission-plugins=ServiceAccount",
	}, cfg.Args...))
	if err != nil {
		return nil, err
	}
	ready, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	err = proc.Poll(ready, 200*time.Millisecond, func() (bool, error) {
		text, err := c.API.Text(ready, "/readyz")
		return err == nil && text == "ok", c.Alive()
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("kube-apiserver is not ready: %w", err), c.Stop())
	}
	return c, nil
}

func (c *ControlPlane) path(name string) string { return filepath.Join(c.cfg.Dir, name) }

// LogPath is the file with a program's output.
func (c *ControlPlane) LogPath(program string) string { return c.path(program + ".log") }

func (c *ControlPlane) launch(name string, env, args []string) error {
	bin, err := filepath.Abs(filepath.Join(c.cfg.Programs, name))
	if err != nil {
		return err
	}
	cmd := exec.Command(bin, args...)
	cmd.Dir, cmd.Env = c.cfg.Dir, append(os.Environ(), env...)
	p, err := proc.StartProgram(cmd, c.LogPath(name))
	if err == nil {
		c.programs = append(c.programs, p)
	}
	return err
}

// StartControllerManager runs a kube-controller-manager, which exits if it loses its leader lease.
func (c *ControlPlane) StartControllerManager(args ...string) error {
	return c.startClient("kube-controller-manager", append(args, "--leader-elect=true", "--service-account-private-key-file="+c.path("sa.key")))
}

// StartScheduler runs a kube-scheduler.
func (c *ControlPlane) StartScheduler() error { return c.startClient("kube-scheduler", nil) }

func (c *ControlPlane) startClient(name string, args []string) error {
	config, err := c.Kubeconfig()
	if err != nil {
		return err
	}
	return c.launch(name, nil, append(args, "--kubeconfig="+config, "--secure-port=0"))
}

// Kubeconfig returns the path of a file with which clients connect as the administrator.
func (c *ControlPlane) Kubeconfig() (string, error) {
	config := c.path("kubeconfig")
	if _, err := os.Stat(config); err == nil {
		return config, nil // a program may be reading it
	}
	return config, writeJSON(config, Object{
		"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": []Object{{"name": "c", "cluster": Object{"server": c.API.URL, "insecure-skip-tls-verify": true}}},
		"users":    []Object{{"name": "u", "user": Object{"token": Token}}},
		"contexts": []Object{{"name": "c", "context": Object{"cluster": "c", "user": "u"}}},
	})
}

// Alive is nil while all programs run.
func (c *ControlPlane) Alive() error {
	var errs []error
	for _, p := range c.programs {
		errs = append(errs, p.Alive())
	}
	return errors.Join(errs...)
}

// Stop kills all programs, the last first. kube-apiserver would not exit by itself while its store is away.
func (c *ControlPlane) Stop() error {
	var errs []error
	for _, p := range slices.Backward(c.programs) {
		errs = append(errs, p.Stop())
	}
	return errors.Join(errs...)
}

// writeKeys writes the key that service accounts are signed with, and the file of tokens.
func writeKeys(dir string) error {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		return err
	}
	write := func(name string, data []byte) error { return os.WriteFile(filepath.Join(dir, name), data, 0o600) }
	return errors.Join(
		write("sa.key", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
		write("sa.pub", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})),
		write("tokens.csv", []byte(Token+",admin,1,system:masters\n")))
}

func writeJSON(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o600)
}
