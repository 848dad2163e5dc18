package systemd

import (
	"fmt"
	"testing"
)

// awaitsQuorum succeeds while the node runs but is not ready.
const awaitsQuorum = "curl -sS -m 10 -o /dev/null -w '%{http_code}' http://127.0.0.1:2379/readyz | grep -x 503"

// startNode starts one member as the manual says.
func startNode(t *testing.T) *host {
	h := startHost(t)
	h.install(currentPackage)
	h.enableNode()
	return h
}

func (h *host) enableNode() {
	h.t.Helper()
	h.run(manual(h.t, "enable --now braid\n"))
}

func (h *host) wantValue(key, value string) {
	h.t.Helper()
	h.want("etcdctl get --print-value-only "+key, value)
}

// wantStopped checks that a unit has stopped, and that systemd takes that for no failure.
func (h *host) wantStopped(unit string) {
	h.t.Helper()
	h.want("systemctl show --value --property ActiveState,Result "+unit+" | sort", "inactive\nsuccess")
}

// awaitRestart waits until systemd has replaced a unit's process, and fails at once if it will not.
func (h *host) awaitRestart(unit, pid string) {
	h.t.Helper()
	h.await(fmt.Sprintf("systemctl show --property MainPID,ActiveState %s | grep -Ex 'MainPID=[1-9].*|ActiveState=(inactive|failed)' | grep -vx MainPID=%s", unit, pid))
	if state := h.property(unit, "ActiveState"); state == "inactive" || state == "failed" {
		h.t.Fatalf("%s is %s, and systemd does not restart it", unit, state)
	}
}

func TestStartStopAndBoot(t *testing.T) {
	h := startNode(t)
	h.run("etcdctl put a 1")
	h.want("etcdctl member list | cut -d , -f 3", "m1")
	h.want("stat -c '%U %a' /var/lib/braid /var/lib/braid/data", "braid 700\nbraid 700")
	pid := h.property("braid", "MainPID")
	h.want("stat -c %U /proc/"+pid, "braid")
	// In a container, systemd cannot exceed the test's own hard limit.
	h.run(`limit=$(ulimit -Hn); grep -E "^Max open files +[0-9]+ +$((limit < 131072 ? limit : 131072)) " /proc/` + pid + "/limits")

	h.run("systemctl stop braid")
	h.wantStopped("braid")
	h.awaitLog("braid", `"msg":"stopped"`)
	h.run("systemctl start braid")
	h.awaitReady()
	h.wantValue("a", "1")

	h.shutDown()
	h.boot()
	h.awaitReady()
	h.want(`journalctl --unit braid | grep -c '"msg":"stopped"'`, "2")
	h.run("etcdctl put b 2")
	h.kill()
	h.boot()
	h.awaitReady()
	h.wantValue("a", "1")
	h.wantValue("b", "2")
}

// After SIGABRT the Go runtime exits with status 2, as after a panic. systemd takes SIGHUP for a clean exit.
func TestCrash(t *testing.T) {
	h := startNode(t)
	for _, signal := range []string{"KILL", "ABRT", "HUP"} {
		h.run("etcdctl put signal " + signal)
		pid := h.property("braid", "MainPID")
		h.run("kill -" + signal + " " + pid)
		h.awaitRestart("braid", pid)
		h.awaitReady()
		h.wantValue("signal", signal)
	}
}

// A Go program that writes to a closed standard error ends by SIGPIPE, which systemd takes for a clean exit.
func TestJournalIsLost(t *testing.T) {
	h := startNode(t)
	pid := h.property("braid", "MainPID")
	h.run("etcdctl put a 1; systemctl stop 'systemd-journald*'; systemctl start systemd-journald")
	// The node logs the request, and may end before it responds.
	h.run("etcdctl user add someone:password || true")
	h.awaitRestart("braid", pid)
	h.awaitReady()
	h.wantValue("a", "1")
}

func TestBadConfiguration(t *testing.T) {
	h := startNode(t)
	h.run("etcdctl put a 1; cp -p /etc/default/braid good")
	for _, tt := range []struct{ setting, message string }{
		{"ETCD_HEARTBEAT_INTERVAL=soon", "ETCD_HEARTBEAT_INTERVAL"},
		{"ETCD_LISTEN_PEER_URLS=http://10.0.0.9:2380", "cannot assign requested address"},
		{"ETCD_DATA_DIR=/srv/braid", "/srv/braid: permission denied"},
		{"ETCD_CONFIG_FILE=/etc/braid/missing.yaml", "missing.yaml: no such file"},
	} {
		h.add("/etc/default/braid", tt.setting)
		h.run("systemctl reset-failed braid; systemctl restart braid")
		h.awaitLog("braid", tt.message)
		h.await("systemctl show --value --property SubState braid | grep -x auto-restart")
		h.run("cp -p good /etc/default/braid")
		h.awaitReady()
		h.wantValue("a", "1")
	}
}

func TestFirstStartWaitsForPeers(t *testing.T) {
	hosts := startHosts(t, 3)
	for _, h := range hosts {
		h.install(currentPackage)
		h.join()
	}
	m1, m2, m3 := hosts[0], hosts[1], hosts[2]
	m1.run("systemctl enable --now braid")
	m1.await(awaitsQuorum)
	m1.shutDown()
	m1.boot()
	m1.await(awaitsQuorum)
	m1.want("systemctl list-jobs --no-legend", "")
	pid := m1.property("braid", "MainPID")

	m2.enableNode()
	m3.enableNode()
	m1.awaitReady()
	m1.want("systemctl show --value --property MainPID braid", pid)
	m1.run("etcdctl put a 1")
	m3.wantValue("a", "1")

	// A removed member cannot return, so systemd must leave it stopped. New members refuse a removal for a few seconds.
	id := m1.run("etcdctl member list | grep ', m3,' | cut -d , -f 1")
	m1.await("etcdctl member remove " + id + " || etcdctl member list | wc -l | grep -x 2")
	m3.await("systemctl show --value --property ActiveState braid | grep -x inactive")
	m3.wantStopped("braid")
}

func TestReadinessNotification(t *testing.T) {
	hosts := startHosts(t, 2)
	for _, h := range hosts {
		h.install(currentPackage)
		h.join()
		h.add("override.conf", manual(t, "Type=notify"))
		h.run(`SYSTEMD_EDITOR='cp /root/override.conf' script --return --quiet --command 'systemctl edit braid' /dev/null`)
	}
	m1, m2 := hosts[0], hosts[1]
	m1.add("/etc/default/braid", "ETCD_HEARTBEAT_INTERVAL=soon")
	m1.wantRefusal("systemctl start braid", "Job for braid.service failed")
	m1.run("systemctl stop braid; sed -i /=soon/d /etc/default/braid")

	startAlone := func() {
		t.Helper()
		m1.run("systemctl start --no-block braid")
		m1.await(awaitsQuorum)
		m1.want("systemctl show --value --property ActiveState,SubState braid | sort", "activating\nstart")
	}
	startAlone()
	m1.run("systemctl stop braid")
	m1.wantStopped("braid")
	startAlone()

	m2.run("systemctl start braid; etcdctl put a 1")
	m1.await("systemctl is-active braid")
	m1.wantValue("a", "1")
}
