package systemd

import (
	"fmt"
	"testing"
)

const (
	processes   = "grep -slx braid /proc/[0-9]*/comm || true"
	enableLinks = "find /etc/systemd -path '*.wants/braid*'"
)

func TestInstallRemoveAndPurge(t *testing.T) {
	h := startHost(t)
	h.install(currentPackage)
	h.want("systemctl show --value --property ActiveState,UnitFileState braid braid-backup | grep . | sort -u", "disabled\ninactive")
	h.want("ls -A /var/lib/braid", "")
	h.want("dpkg --verify braid", "")
	h.want("systemd-analyze verify --man=no braid.service braid-backup.service", "")
	h.want(`dpkg --listfiles braid | xargs -I FILE find -H FILE -maxdepth 0 '(' ! -user root -o -perm /022 ')'`, "")

	h.add("/etc/default/braid", "ETCD_NAME=edited")
	h.enableNode()
	h.enableBackup()
	h.run("etcdctl put a 1")
	h.awaitBackup("", directory)

	h.run("apt remove --yes braid")
	h.want("systemctl list-units --all --no-legend 'braid*'", "")
	h.want(enableLinks, "")
	h.want(processes, "")
	h.install(currentPackage)
	h.enableNode()
	h.run("grep -x ETCD_NAME=edited /etc/default/braid")
	h.wantValue("a", "1")

	h.run("apt purge --yes braid")
	h.want("find /etc /usr /var/lib -iname '*braid*' -prune -print | sort", "/var/lib/braid\n/var/lib/braid-backup")
	h.install(currentPackage)
	h.enableNode()
	h.wantValue("a", "1")
}

func TestRemoveMaskedUnit(t *testing.T) {
	h := startNode(t)
	h.run("systemctl mask braid braid-backup; apt purge --yes braid")
	h.want(processes, "")
	h.want(enableLinks, "")
}

// An image for other hosts is built without a running systemd.
func TestRemoveWithoutSystemd(t *testing.T) {
	h := startHost(t)
	h.upload(currentPackage)
	h.run(`unshare --mount sh -ec 'mount -t tmpfs tmpfs /run
		apt install --yes ./braid_*.deb; systemctl enable braid braid-backup; apt purge --yes braid'`)
	h.want(enableLinks, "")
}

func TestUpgradeAndRollBack(t *testing.T) {
	hosts := startHosts(t, 3)
	for _, h := range hosts {
		h.install(releasedPackage)
		h.join()
		h.add("/etc/systemd/system/braid.service.d/override.conf", "[Service]\nEnvironment=ETCD_MAX_TXN_OPS=200")
		h.run("systemctl daemon-reload; systemctl enable --now braid")
	}
	for _, h := range hosts {
		h.awaitReady()
	}
	writes := 0
	write := func(h *host) {
		t.Helper()
		writes++
		h.run(fmt.Sprintf("etcdctl put key/%d value", writes))
	}
	write(hosts[0])

	replace := func(h *host, deb func() (string, error)) {
		t.Helper()
		const configuration = "cat /etc/default/braid; stat -c '%U %a' /etc/default/braid"
		before, pid := h.run(configuration), h.property("braid", "MainPID")
		h.install(deb) // fails if dpkg must ask about the edited file
		h.want(configuration, before)
		h.want("systemctl show --value --property MainPID braid", pid)
		h.want("systemctl show --value --property NeedDaemonReload,UnitFileState braid | sort", "enabled\nno")
		h.wantRefusal("cmp /usr/bin/braid /proc/"+pid+"/exe", "differ")
		write(h)
		h.run("systemctl restart braid")
		h.awaitReady()
		pid = h.property("braid", "MainPID")
		h.run("cmp /usr/bin/braid /proc/" + pid + "/exe; grep -zx ETCD_MAX_TXN_OPS=200 /proc/" + pid + "/environ")
		write(h)
		h.want("etcdctl get --prefix --keys-only key/ | grep -c .", fmt.Sprint(writes))
	}
	for _, h := range hosts {
		h.add("/etc/default/braid", "ETCD_HOLD_CLUSTER_VERSION=true")
		replace(h, currentPackage)
		h.want("systemctl show --value --property ActiveState,UnitFileState braid-backup | sort", "disabled\ninactive")
	}
	hosts[0].enableBackup()
	hosts[0].awaitBackup("", directory)
	hosts[0].run("systemctl disable --now braid-backup")
	for _, h := range hosts {
		replace(h, releasedPackage)
	}
}
