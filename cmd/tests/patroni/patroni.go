// Package patroni runs a primary and a replica of PostgreSQL under Patroni, until a test ends.
package patroni

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// Prefix begins all of Patroni's keys.
const Prefix = "/service/test/"

// The short loop keeps both members sending requests. The timeout is a third of the TTL, as in Patroni's defaults.
const configText = `
scope: test
name: %[1]s
restapi: {listen: %[2]q, connect_address: %[2]q}
etcd3: {hosts: %[3]q, use_proxies: %[4]t, %[10]s}
bootstrap:
  dcs: {loop_wait: 1, ttl: %[5]d, retry_timeout: %[6]d}
  initdb: [no-sync, {auth: trust}, {locale: C}]
watchdog: {mode: "off"}
postgresql:
  listen: %[7]q
  connect_address: %[7]q
  data_dir: %[8]q
  bin_dir: %[9]q
  pgpass: pgpass
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: "", shared_buffers: 16MB}
`

// Config describes both members.
type Config struct {
	Programs Programs
	Bounds   tc.Bounds
	// Dir gets a directory with the data and the logs.
	Dir string
	// Hosts are the store's addresses. UseProxies stops Patroni from discovering others.
	Hosts      []string
	UseProxies bool
	// Certificate, if it has files, enables TLS to the store.
	Certificate tc.Credentials
	// TTL is that of the leader key, in seconds.
	TTL int
}

// Role is the path of the health check that passes in it.
type Role string

// A primary also holds the leader key.
const (
	Primary Role = "/primary"
	Replica Role = "/replica"
)

// Status is what a failover, a demotion or a restart would change.
type Status struct {
	State, Role string
	Timeline    int
	Started     string `json:"postmaster_start_time"`
}

// Member is one Patroni with its PostgreSQL.
type Member struct {
	Name string

	programs      Programs
	owner         *syscall.Credential // nil for the test's own user
	home          string
	api, postgres string
	process       *proc.Program
	role          Role
	started       Status
}

// Start returns once the members "first" and "second" have their roles.
func Start(t *testing.T, cfg Config) (primary, replica *Member) {
	home := filepath.Join(cfg.Dir, "patroni")
	tc.Must(t, os.Mkdir(home, 0o700))
	var owner *syscall.Credential
	if os.Geteuid() == 0 { // which PostgreSQL refuses
		owner = nobody(t)
		tc.Must(t, errors.Join(os.Chmod(cfg.Dir, 0o711), os.Chown(home, int(owner.Uid), int(owner.Gid))))
	}
	start := func(name string, role Role) *Member {
		m := &Member{Name: name, programs: cfg.Programs, owner: owner, home: home, api: tc.FreeAddr(t), postgres: tc.FreeAddr(t), role: role}
		m.start(t, cfg)
		return m
	}
	return start("first", Primary), start("second", Replica)
}

func nobody(t *testing.T) *syscall.Credential {
	account := tc.Value(user.Lookup("nobody"))(t)
	uid := tc.Value(strconv.Atoi(account.Uid))(t)
	gid := tc.Value(strconv.Atoi(account.Gid))(t)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

func (m *Member) dataDir() string { return filepath.Join(m.home, m.Name) }

func (m *Member) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = m.home
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + m.home}, m.programs.env...)
	// Only SIGTERM makes Patroni stop PostgreSQL.
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: m.owner, Pdeathsig: syscall.SIGTERM}
	return cmd
}

// tlsSettings copies a certificate into the private home of the member's owner, and returns its settings.
func (m *Member) tlsSettings(t *testing.T, files tc.Credentials) string {
	if files.CertFile == "" {
		return "protocol: http"
	}
	cert, key := m.dataDir()+".crt", m.dataDir()+".key"
	tc.Must(t, os.WriteFile(cert, tc.Value(os.ReadFile(files.CertFile))(t), 0o644))
	tc.Must(t, os.WriteFile(key, tc.Value(os.ReadFile(files.KeyFile))(t), 0o644))
	return fmt.Sprintf("protocol: https, cacert: %[1]q, cert: %[1]q, key: %[2]q", cert, key)
}

func (m *Member) start(t *testing.T, cfg Config) {
	file := m.dataDir() + ".yaml"
	text := fmt.Sprintf(configText, m.Name, m.api, strings.Join(cfg.Hosts, ","), cfg.UseProxies, cfg.TTL, cfg.TTL/3, m.postgres, m.dataDir(), m.programs.postgresDir, m.tlsSettings(t, cfg.Certificate))
	tc.Must(t, os.WriteFile(file, []byte(text), 0o644))
	// The test's context would end before the cleanup, and kill Patroni.
	cmd := m.command(context.Background(), m.programs.patroni[0], slices.Concat(m.programs.patroni[1:], []string{file})...)
	m.process = tc.Value(proc.StartProgram(cmd, m.dataDir()+".log"))(t)
	t.Cleanup(func() { tc.Must(t, m.process.Stop()) })
	cfg.Bounds.Eventually(t, "starting Patroni", func(ctx context.Context) (err error) {
		tc.Must(t, m.process.Alive())
		m.started, err = m.Status(ctx, m.role)
		return err
	})
}

// Crash ends Patroni and PostgreSQL as the loss of their machine would. The leader key stays until it expires.
func (m *Member) Crash(ctx context.Context) error {
	err := m.process.Kill()
	if err != nil {
		return err
	}
	return tc.ErrOf(m.run(ctx, "pg_ctl", "stop", "--mode=immediate", "--pgdata="+m.dataDir()))
}

// SQL returns the rows of a statement, one per line.
func (m *Member) SQL(ctx context.Context, statement string) (string, error) {
	return m.run(ctx, "psql", "-X", "--no-align", "--tuples-only", "-c", statement, "postgres://postgres@"+m.postgres)
}

func (m *Member) run(ctx context.Context, program string, args ...string) (string, error) {
	out, err := m.command(ctx, filepath.Join(m.programs.postgresDir, program), args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %q: %w: %s", program, args, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// Status fails unless the member runs in a role.
func (m *Member) Status(ctx context.Context, role Role) (status Status, err error) {
	err = tc.Request{Method: http.MethodGet, URL: "http://" + m.api + string(role)}.Decode(ctx, &status)
	if err == nil && status.Timeline == 0 {
		err = fmt.Errorf("%s has no timeline: %+v", m.Name, status)
	}
	return status, err
}

// CheckUnchanged fails if the member has changed its role or restarted PostgreSQL since its start.
func (m *Member) CheckUnchanged(ctx context.Context) error {
	status, err := m.Status(ctx, m.role)
	if err == nil && status != m.started {
		err = fmt.Errorf("%s is %+v, was %+v", m.Name, status, m.started)
	}
	return err
}

// SetParameter changes a setting of PostgreSQL in the store, from which all members take it.
func (m *Member) SetParameter(ctx context.Context, name, value string) error {
	body := fmt.Sprintf(`{"postgresql": {"parameters": {%q: %q}}}`, name, value)
	return tc.ErrOf(tc.Request{Method: http.MethodPatch, URL: "http://" + m.api + "/config", Body: body}.Send(ctx))
}
