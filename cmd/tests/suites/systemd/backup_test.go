package systemd

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

// directory is the repository in the manual's example.
const directory = "/backups/main"

func (h *host) enableBackup() {
	h.t.Helper()
	h.run(manual(h.t, "enable --now braid-backup"))
}

// awaitBackup waits until a repository has the cluster's current revision. The script login sets credentials.
func (h *host) awaitBackup(login, repository string) {
	h.t.Helper()
	revision := h.run(login + "\n" + `etcdctl get a --write-out fields | sed -n 's/^"Revision" : //p'`)
	h.await(fmt.Sprintf("%s\nbraid restore %s --list -o json | grep -E '\"toRevision\": ?%s\\b'", login, repository, revision))
}

func TestBackupAndRestore(t *testing.T) {
	h := startNode(t)
	h.run("etcdctl put a 1; systemctl start braid-backup")
	h.awaitLog("braid-backup", "the path or URL is empty")
	h.run("systemctl stop braid-backup")

	h.enableBackup()
	h.awaitBackup("", directory)
	h.run("curl -fsS http://127.0.0.1:2390/metrics | grep ^braid_")
	h.wantRefusal("runuser -u braid ls /backups/main", "Permission denied")
	h.wantRefusal("runuser -u braid-backup ls /var/lib/braid/data", "Permission denied")

	for _, signal := range []string{"KILL", "HUP"} {
		pid := h.property("braid-backup", "MainPID")
		h.run("kill -" + signal + " " + pid + "; etcdctl put signal " + signal)
		h.awaitRestart("braid-backup", pid)
		h.awaitBackup("", directory)
	}

	// The unit outlasts a cluster that is down at its start.
	h.run("systemctl stop braid; systemctl restart braid-backup")
	h.await("systemctl show --value --property SubState braid-backup | grep -x auto-restart")
	h.run("systemctl start braid")
	h.awaitReady()
	h.run("etcdctl put b 2")
	h.awaitBackup("", directory)

	// It remembers its repository across a boot, and so does not take an unmounted volume for a new one.
	h.run("systemctl stop braid-backup; mv /backups/main /backups/volume; install -d -o braid-backup /backups/main")
	h.shutDown()
	h.boot()
	h.awaitLog("braid-backup", "the repository has disappeared")
	h.want("ls -A /backups/main", "")
	h.run("mv -T /backups/volume /backups/main")
	h.awaitReady()
	h.run("etcdctl put c 3")
	h.awaitBackup("", directory)

	h.run("systemctl stop braid-backup; etcdctl del a")
	h.wantStopped("braid-backup")
	h.run(manual(t, "braid restore"))
	h.awaitReady()
	h.want("etcdctl get --prefix '' | xargs", "a 1 b 2 c 3 signal HUP")

	h.run("systemctl start braid-backup")
	h.awaitLog("braid-backup", "run once with --new-timeline")
	h.run("sed -i '/^BACKUP_FLAGS=/s/$/ --new-timeline/' /etc/default/braid-backup; systemctl restart braid-backup")
	h.awaitBackup("", directory)
	h.run("sed -i 's/ --new-timeline//' /etc/default/braid-backup; systemctl restart braid-backup; etcdctl put d 4")
	h.awaitBackup("", directory)
	h.run("braid backup /backups/main --verify --identity-file backup.key")
}

func TestBackupCredentials(t *testing.T) {
	h := startHost(t)
	s3 := s3server.Start(t)
	h.install(currentPackage)
	h.run(`
		key() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt "${@:2}"; }
		key ca
		for name in server client; do key $name -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:10.0.0.1 -addext basicConstraints=CA:false; done
		install -D -o braid -m 600 -t /etc/braid ca.crt server.*
		install -D -o braid-backup -m 600 -t /etc/braid-backup ca.crt client.*`)
	h.add("/etc/default/braid", `ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379,http://127.0.0.1:2379
ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379
ETCD_CLIENT_CERT_AUTH=true
ETCD_TRUSTED_CA_FILE=/etc/braid/ca.crt
ETCD_CERT_FILE=/etc/braid/server.crt
ETCD_KEY_FILE=/etc/braid/server.key`)
	h.enableNode()
	const user = `'backup:s3cret $HOME #%n \n "x'`
	h.run("braid roles enable; etcdctl user add " + user + "; etcdctl user grant-role backup braid-backup")
	h.run("etcdctl put a 1; etcdctl user add root:pw; etcdctl user grant-role root root; etcdctl auth enable")

	credentials := fmt.Sprintf("ETCDCTL_USER=%s\nAWS_ENDPOINT_URL_S3=%s\nAWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s",
		user, h.forward(s3.Endpoint()), s3server.AccessKey, s3server.SecretKey)
	repository := s3.URL("main")
	h.run(`sed -i -E 's/^#(ETCDCTL_(CACERT|CERT|KEY)=)/\1/' /etc/default/braid-backup`)
	h.add("/etc/default/braid-backup", credentials+"\nETCDCTL_ENDPOINTS=https://10.0.0.1:2379\nBACKUP_DESTINATION="+repository)
	h.run("systemctl enable --now braid-backup")
	login := "set -a\n" + credentials
	h.awaitBackup(login, repository)
	h.wantRefusal(login+"\netcdctl put b 2", "permission denied")
	h.run("etcdctl --user root:pw put b 2")
	h.awaitBackup(login, repository)

	pid := h.property("braid-backup", "MainPID")
	for _, file := range []string{"/etc/default/braid-backup", "/proc/" + pid + "/environ"} {
		h.wantRefusal("runuser -u braid cat "+file, "Permission denied")
	}
	visible := h.run("systemctl show braid-backup; systemctl status --full braid-backup; journalctl; cat /proc/" + pid + "/cmdline")
	for _, secret := range []string{"s3cret", s3server.SecretKey} {
		if strings.Contains(visible, secret) {
			t.Errorf("%s shows in the unit's status, the journal or the command line", secret)
		}
	}

	h.run(login + "\n" + strings.Replace(manual(t, "braid restore"), directory+" --identity-file backup.key", repository, 1))
	h.awaitReady()
	h.want(login+"\netcdctl get --prefix '' | xargs", "a 1 b 2")
	h.wantRefusal("etcdctl get a", "user name is empty")
}

// forward returns a URL on the host's loopback that leads to an HTTP server of the test.
func (h *host) forward(server string) string {
	t := h.t
	target, err := url.Parse(server)
	tc.Must(t, err)
	foreign, err := os.Open("/proc/" + h.pid() + "/ns/net")
	tc.Must(t, err)
	defer foreign.Close()

	// The thread must return to its namespace instead of ending: its end would kill the processes that it has started.
	runtime.LockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	tc.Must(t, err)
	defer own.Close()
	tc.Must(t, unix.Setns(int(foreign.Fd()), unix.CLONE_NEWNET))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	tc.Must(t, errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET)))
	runtime.UnlockOSThread()

	proxy := &http.Server{Handler: httputil.NewSingleHostReverseProxy(target)}
	served := make(chan error)
	go func() { served <- proxy.Serve(listener) }()
	t.Cleanup(func() {
		tc.Must(t, proxy.Close())
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
	return "http://" + listener.Addr().String()
}
