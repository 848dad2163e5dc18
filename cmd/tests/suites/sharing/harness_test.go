// Package sharing runs two Kubernetes control planes on one cluster. See README.md.
package sharing

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kube"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	enable   = flag.Bool("enable", false, "run the test, which needs Kubernetes' programs")
	programs = flag.String("programs", os.Getenv("KUBERNETES_PROGRAMS"), "directory with kube-apiserver and kube-controller-manager")
	eventTTL = flag.Duration("event-ttl", 90*time.Second, "lifetime of events; the checks of a full prefix must fit into it")
)

const patience = 5 * time.Minute

var bounds = tc.Bounds{Timeout: patience, Interval: 250 * time.Millisecond}

// site is three nodes with authentication and a continuous backup, and an operator's shell.
type site struct {
	dir, endpoints string
	root           *clientv3.Client
}

func startSite(t *testing.T) *site {
	if !*enable {
		t.Skip("needs -enable; see README.md")
	}
	if *programs == "" {
		t.Fatal("set KUBERNETES_PROGRAMS or -programs")
	}
	dir := tc.LogDir(t)
	s := &site{dir: dir}
	for name, find := range map[string]func() (string, error){"braid": etcdbin.Braid, "etcdctl": etcdbin.Etcdctl} {
		bin, err := find()
		tc.Must(t, err)
		tc.Must(t, os.Symlink(bin, s.path(name)))
	}
	s.run(t, `key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
		openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.crt
		for name in node root a b; do
			openssl req -x509 $key -CA ca.crt -CAkey ca.key -subj /CN=$name -keyout $name.key -out $name.crt \
				-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
		done`)
	// The retention is short, so that compactions fall within the test. Each node runs in a directory of its own.
	cluster, err := proc.NewCluster(s.path("braid"), dir, 3, "--audit-log=audit.log", "--auto-compaction-retention=30s", "--watch-progress-notify-interval=5s",
		"--cert-file="+s.path("node.crt"), "--key-file="+s.path("node.key"), "--trusted-ca-file="+s.path("ca.crt"), "--client-cert-auth", "--peer-auto-tls")
	tc.Must(t, err)
	var urls []string
	for _, n := range cluster.Nodes {
		n.TLS, n.InitialCluster = true, strings.ReplaceAll(n.InitialCluster, "http:", "https:")
		urls = append(urls, n.ClientURL())
	}
	s.endpoints = strings.Join(urls, ",")
	t.Cleanup(func() { tc.Must(t, cluster.Kill()) })
	tc.Must(t, cluster.Start(bounds.Context(t)))
	s.run(t, "etcdctl user add root --no-password; etcdctl user grant-role root root; etcdctl auth enable")
	tenant := documented(t, "etcdctl user add a")
	s.run(t, tenant+regexp.MustCompile(`\ba\b`).ReplaceAllString(tenant, "b"))

	tls, err := transport.TLSInfo{CertFile: s.path("root.crt"), KeyFile: s.path("root.key"), TrustedCAFile: s.path("ca.crt")}.ClientConfig()
	tc.Must(t, err)
	s.root = tc.Dial(t, clientv3.Config{Endpoints: urls, TLS: tls})
	backup, err := proc.StartProgram(s.shell("exec braid backup repository --continuous"), s.path("backup.log"))
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, backup.Stop()) })
	return s
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) shell(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "TMPDIR=" + s.dir, "ETCDCTL_ENDPOINTS=" + s.endpoints,
		"ETCDCTL_CACERT=ca.crt", "ETCDCTL_CERT=root.crt", "ETCDCTL_KEY=root.key"}
	return cmd
}

// run answers any question with "yes".
func (s *site) run(t *testing.T, script string) string {
	t.Helper()
	cmd := s.shell(script)
	cmd.Stdin = strings.NewReader("yes\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// documented returns the block of the manual's page that has a text.
func documented(t *testing.T, text string) string { return documentedIn(t, "sharing.md", text) }

func documentedIn(t *testing.T, name, text string) string {
	page, err := os.ReadFile("../../../../docs/operations/" + name)
	tc.Must(t, err)
	for _, block := range regexp.MustCompile("(?s)```(?:sh|console)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("the page has no block with %q", text)
	return ""
}

func (s *site) startTenant(t *testing.T, name string) *kube.ControlPlane {
	c, err := kube.Start(t.Context(), kube.Config{Programs: *programs, Dir: s.path("kubernetes-" + name), Servers: s.endpoints, Args: []string{
		"--etcd-prefix=/tenants/" + name, "--etcd-compaction-interval=0", fmt.Sprint("--event-ttl=", *eventTTL),
		"--etcd-cafile=" + s.path("ca.crt"), "--etcd-certfile=" + s.path(name+".crt"), "--etcd-keyfile=" + s.path(name+".key"),
	}})
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, c.Stop()) })
	return c
}
