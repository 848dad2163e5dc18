package migration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const patroniPrefix = "/service/test/"

// The short loop makes both members send requests during the cut-over; the TTL and the timeout are the defaults.
const patroniConfig = `
scope: test
name: %[1]s
restapi: {listen: %[2]q, connect_address: %[2]q}
etcd3: {hosts: [%[3]q], use_proxies: true}
bootstrap:
  dcs: {loop_wait: 1, ttl: 30, retry_timeout: 10}
  initdb: [no-sync, {auth: trust}, {locale: C}]
postgresql:
  listen: %[4]q
  connect_address: %[4]q
  data_dir: %[5]q
  bin_dir: %[6]q
  pgpass: pgpass
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: "", shared_buffers: 16MB}
`

// patroni is a primary and a replica of PostgreSQL.
type patroni struct {
	bin     string // PostgreSQL's programs
	members [2]struct{ api, postgres string }
	started [2]patroniStatus
}

// patroniStatus is what a failover, a demotion or a restart would change.
type patroniStatus struct {
	State, Role string
	Timeline    int
	Started     string `json:"postmaster_start_time"`
}

func startPatroni(t *testing.T, dir, store string) *patroni {
	postgres, err := exec.LookPath("postgres")
	tc.Must(t, err)
	postgres, err = filepath.EvalSymlinks(postgres)
	tc.Must(t, err)
	p := &patroni{bin: filepath.Dir(postgres)}
	// Only SIGTERM makes Patroni stop PostgreSQL.
	attributes := syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	home := filepath.Join(dir, "patroni")
	tc.Must(t, os.Mkdir(home, 0o700))
	if os.Geteuid() == 0 { // which PostgreSQL refuses
		owner, err := user.Lookup("postgres")
		tc.Must(t, err)
		uid, uidErr := strconv.Atoi(owner.Uid)
		gid, gidErr := strconv.Atoi(owner.Gid)
		tc.Must(t, errors.Join(uidErr, gidErr, os.Chmod(dir, 0o711), os.Chown(home, uid, gid)))
		attributes.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	for i, name := range []string{"first", "second"} {
		addrs, err := proc.FreeAddrs(2)
		tc.Must(t, err)
		p.members[i].api, p.members[i].postgres = addrs[0], addrs[1]
		path := filepath.Join(home, name)
		tc.Must(t, os.WriteFile(path+".yaml", fmt.Appendf(nil, patroniConfig, name, addrs[0], store, addrs[1], path, p.bin), 0o644))
		cmd := exec.Command("patroni", path+".yaml")
		cmd.Dir, cmd.Env, cmd.SysProcAttr = home, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home}, &attributes
		program, err := proc.StartProgram(cmd, path+".log")
		tc.Must(t, err)
		t.Cleanup(func() { tc.Must(t, program.Stop()) })
		bounds().Eventually(t, "Patroni", func(ctx context.Context) error {
			tc.Must(t, program.Alive())
			p.started[i], err = p.status(ctx, i)
			return err
		})
	}
	p.replicate(t, "before")
	return p
}

// status fails unless the first member is the primary with the leader lock, or the second a running replica.
func (p *patroni) status(ctx context.Context, member int) (s patroniStatus, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.members[member].api+[]string{"/primary", "/replica"}[member], nil)
	if err != nil {
		return s, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if err = json.NewDecoder(resp.Body).Decode(&s); err == nil && (resp.StatusCode != http.StatusOK || s.Timeline == 0) {
		err = fmt.Errorf("%s: %s, %+v", req.URL, resp.Status, s)
	}
	return s, err
}

func (p *patroni) sql(ctx context.Context, member int, statement string) error {
	out, err := exec.CommandContext(ctx, filepath.Join(p.bin, "psql"), "-X", "-c", statement, "postgres://postgres@"+p.members[member].postgres).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", statement, err, out)
	}
	return nil
}

// replicate creates a table on the primary and waits for it on the replica. Both report their new WAL position to the store.
func (p *patroni) replicate(t *testing.T, table string) {
	tc.Must(t, p.sql(t.Context(), 0, "create table "+table+" ()"))
	bounds().Eventually(t, "the replica", func(ctx context.Context) error { return p.sql(ctx, 1, "table "+table) })
}

// verify requires unchanged members and an untouched leader key, and that Patroni writes to the store after a revision.
func (p *patroni) verify(t *testing.T, watch *recording, revision int64) {
	for i, want := range p.started {
		if got, err := p.status(t.Context(), i); err != nil || got != want {
			t.Fatalf("Patroni member %d is %+v (%v), was %+v", i, got, err, want)
		}
	}
	p.replicate(t, "after")
	bounds().Eventually(t, "Patroni's status", func(context.Context) error {
		h, ended := watch.read()
		tc.Must(t, ended)
		err := errors.New("not written since the cut-over")
		for _, e := range h {
			switch key, ok := strings.CutPrefix(e.key, patroniPrefix); {
			case ok && (key == "leader" || e.deleted):
				t.Fatalf("Patroni's lease or leader changed: %+v", e.change)
			case ok && key == "status" && e.revision > revision:
				err = nil
			}
		}
		return err
	})
	t.Logf("Patroni: the same primary and replica on timeline %d, without a restart or a change of the leader key", p.started[0].Timeline)
}
