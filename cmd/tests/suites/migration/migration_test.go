package migration

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kube"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// migration is an etcd with its clients behind a proxy, and a standby that follows it.
type migration struct {
	*testing.T
	etcd, braid *store
	proxy       *proxy
	kubernetes  *kube.ControlPlane
	patroni     *patroniPair
	load        *load

	first                int64 // the revision at which the watches begin
	storeWatch, apiWatch *recording
	listsBefore          lists
	began                time.Time // of the load
	switched             time.Time // when the last promote command ended
}

func startMigration(t *testing.T) *migration {
	dir := workDir(t)
	m := &migration{T: t, etcd: startEtcd(t, dir), braid: newStore(t, etcdbin.Braid, filepath.Join(dir, "braid"))}
	m.proxy = startProxy(t, dir, m.etcd, m.braid)
	m.patroni = startPatroni(t, dir, m.proxy.addr)
	m.kubernetes = startKubernetes(t, dir, m.proxy.addr)
	if m.listsBefore = countLists(t, m.kubernetes); !m.listsBefore.all() {
		t.Fatalf("the first lists left no trace, so later ones would not either: %+v", m.listsBefore)
	}

	client := connect(t, m.proxy.addr)
	m.first, m.began = m.revision(m.etcd)+1, time.Now()
	m.storeWatch, m.apiWatch = watchStore(t, client, m.first), watchAPI(t, m.kubernetes.API, m.first)
	m.load = startLoad(t, m.kubernetes.API, client)

	m.braid.start(t, "--standby-of="+m.etcd.urls(), "--initial-cluster-token=braid")
	m.braid.awaitPhase(t, "following")
	m.step("the standby follows")
	m.runOn(m.etcd)
	awaitCompaction(t, m.braid, m.first)
	return m
}

func (m *migration) step(text string) {
	m.Helper()
	m.Logf("%5.1f s: %s", time.Since(m.began).Seconds(), text)
}

func (m *migration) revision(s *store) int64 {
	ctx, cancel := context.WithTimeout(m.Context(), requestTimeout)
	defer cancel()
	resp, err := s.client.Get(ctx, "none")
	tc.Must(m.T, err)
	return resp.Header.Revision
}

// runOn lets the load run until kube-apiserver has compacted the store's current revision, which it returns.
func (m *migration) runOn(s *store) int64 {
	m.Helper()
	revision := m.revision(s)
	tc.Must(m.T, proc.Wait(m.Context(), *settle))
	awaitCompaction(m.T, s, revision)
	m.step("kube-apiserver has compacted")
	return revision
}

func (m *migration) promote(flags ...string) error {
	m.Helper()
	m.step("braid standby promote " + flags[0])
	cmd := m.braid.standby(m.T, append([]string{"promote"}, flags...)...)
	stdout, err := cmd.Result()
	m.switched = time.Now()
	m.step("the command ended\n" + strings.TrimSpace(cmd.Stderr()+stdout))
	return err
}

func TestMove(t *testing.T) {
	m := startMigration(t)
	tc.Must(t, m.promote("--dry-run"))
	tc.Must(t, m.promote("--yes", "--switch-command", m.proxy.switchTo("braid"), "--switch-back-command", m.proxy.switchTo("etcd")))
	m.braid.awaitPhase(t, "promoted")
	if _, err := m.etcd.client.Put(t.Context(), "late", ""); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("etcd is not fenced: %v", err)
	}
	m.verify(m.braid)
}

// The switch command fails after it has moved the clients, so they return to etcd. Meanwhile the standby holds a lease
// renewal of Patroni, which demotes its primary if that ends with an error.
func TestAbort(t *testing.T) {
	m := startMigration(t)
	if m.promote("--yes", "--switch-command", m.proxy.switchTo("braid")+"; sleep 2; exit 7", "--switch-back-command", m.proxy.switchTo("etcd")) == nil {
		t.Fatal("promoted although the switch failed")
	}
	m.braid.awaitPhase(t, "following")
	m.verify(m.etcd)
}

// A forced promotion must make clients list again, which also shows that the other tests would notice.
func TestForce(t *testing.T) {
	m := startMigration(t)
	tc.Must(t, m.etcd.Kill())
	tc.Must(t, m.promote("--force", "--yes", "--switch-command", m.proxy.switchTo("braid")))
	m.braid.awaitPhase(t, "promoted")
	m.runOn(m.braid)
	m.load.stop()
	var relists lists
	bounds().Eventually(t, "all informers to list again", func(context.Context) error {
		if relists = countLists(t, m.kubernetes).since(m.listsBefore); !relists.all() || relists.Informers < m.listsBefore.Informers {
			return fmt.Errorf("only %+v", relists)
		}
		return nil
	})
	t.Logf("lists at the start: %+v; since then: %+v", m.listsBefore, relists)
	if _, ended := m.storeWatch.read(); !errors.Is(ended, rpctypes.ErrCompacted) {
		t.Errorf("the clientv3 watch did not end as compacted: %v", ended)
	}
	if _, ended := m.apiWatch.read(); ended == nil {
		t.Error("the Kubernetes watch continues")
	}
}
