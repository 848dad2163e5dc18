// Package membership tests member changes, replica moves and upgrades on real processes, using the
// commands that an operator uses.
package membership

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
)

const (
	// timeout bounds every wait. It detects hangs and does not measure speed.
	timeout      = 90 * time.Second
	rootPassword = "secret"

	multiGroup  = "--region-split-keys=b,c,d"
	singleGroup = "--single-group"
)

// prefixes has one key prefix for each region of multiGroup.
var prefixes = []string{"a/", "b/", "c/", "d/"}

var (
	braidBin   = sync.OnceValues(etcdbin.Braid)
	etcdctlBin = sync.OnceValues(etcdbin.Etcdctl)
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func binary(t *testing.T, build func() (string, error)) string {
	t.Helper()
	path, err := build()
	must(t, err)
	return path
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	t.Cleanup(cancel)
	return ctx
}

// eventually repeats try until it succeeds.
func eventually(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	var last error
	ctx := bounded(t)
	if proc.Poll(ctx, 250*time.Millisecond, func() (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		last = try(ctx)
		return last == nil, nil
	}) != nil {
		t.Fatalf("%s: still failing after %s: %v", what, timeout, last)
	}
}

// run returns a program's standard output. The error includes its standard error.
func run(t *testing.T, bin string, args ...string) (string, error) {
	cmd := exec.CommandContext(bounded(t), bin, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", filepath.Base(bin), strings.Join(args, " "), err, &stderr)
	}
	return string(out), err
}

// cluster is a set of members, owned by the test's goroutine.
type cluster struct {
	t       *testing.T
	dir     string
	bin     string   // of new nodes
	args    []string // likewise
	tls     *transport.TLSInfo
	auth    bool
	voters  []*proc.Node
	created int
	load    *load // nil until startLoad
}

// newCluster returns a cluster without members. Its logs are kept if the test fails.
func newCluster(t *testing.T, args ...string) *cluster {
	dir, err := os.MkdirTemp("", "braid-membership-")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the nodes' logs are in %s", dir)
			return
		}
		must(t, os.RemoveAll(dir))
	})
	return &cluster{t: t, dir: dir, bin: binary(t, braidBin), args: append(args, "--bcrypt-cost=4")}
}

func freeAddr(t *testing.T) string {
	addrs, err := proc.FreeAddrs(1)
	must(t, err)
	return addrs[0]
}

// newNode prepares a node that is not a member yet.
func (c *cluster) newNode() *proc.Node {
	c.created++
	name := fmt.Sprintf("n%d", c.created)
	n := proc.New(proc.Config{Name: name, Bin: c.bin, Dir: filepath.Join(c.dir, name), Client: freeAddr(c.t), Peer: freeAddr(c.t),
		TLS: c.tls != nil, Args: slices.Clone(c.args)})
	c.t.Cleanup(func() {
		if !c.t.Failed() && slices.Contains(c.voters, n) && !n.Running() {
			c.t.Errorf("member %s is not running:\n%s", n.Name, n.LogTail())
		}
		c.wipe(n)
	})
	return n
}

// bootstrap starts the first members.
func (c *cluster) bootstrap(size int) *cluster {
	c.t.Helper()
	var peers []string
	for range size {
		n := c.newNode()
		c.voters = append(c.voters, n)
		peers = append(peers, n.Name+"="+n.PeerURL())
	}
	for _, n := range c.voters {
		n.InitialCluster = strings.Join(peers, ",")
	}
	c.start(c.voters...)
	return c
}

// start launches voters and waits until each is healthy.
func (c *cluster) start(nodes ...*proc.Node) {
	c.t.Helper()
	must(c.t, (&proc.Cluster{Nodes: nodes}).Start(bounded(c.t)))
	for _, n := range nodes {
		c.awaitHealthy(n)
	}
}

func (c *cluster) awaitHealthy(n *proc.Node) {
	c.t.Helper()
	eventually(c.t, "health of "+n.Name, func(context.Context) error {
		if !n.Running() {
			c.t.Fatalf("%s exited:\n%s", n.Name, n.LogTail())
		}
		_, err := c.ctlAt(n, "endpoint", "health")
		return err
	})
}

// wipe is the loss of a machine together with its disk.
func (c *cluster) wipe(n *proc.Node) {
	must(c.t, n.Kill())
	must(c.t, os.RemoveAll(n.DataDir()))
}

func (c *cluster) running() []*proc.Node {
	return slices.DeleteFunc(slices.Clone(c.voters), func(n *proc.Node) bool { return !n.Running() })
}

func endpoints(nodes []*proc.Node) (urls []string) {
	for _, n := range nodes {
		urls = append(urls, n.ClientURL())
	}
	return urls
}

// flags are the connection flags that etcdctl and braid share.
func (c *cluster) flags(nodes ...*proc.Node) []string {
	flags := []string{"--endpoints=" + strings.Join(endpoints(nodes), ",")}
	if c.tls != nil {
		flags = append(flags, "--cacert="+c.tls.TrustedCAFile, "--cert="+c.tls.CertFile, "--key="+c.tls.KeyFile)
	}
	if c.auth {
		flags = append(flags, "--user=root:"+rootPassword)
	}
	return flags
}

// etcdctl runs etcdctl without its default timeouts, which a single election can exceed.
func etcdctl(t *testing.T, args ...string) (string, error) {
	return run(t, binary(t, etcdctlBin), append([]string{"--command-timeout=1m", "--dial-timeout=20s"}, args...)...)
}

func (c *cluster) ctlAt(n *proc.Node, args ...string) (string, error) {
	return etcdctl(c.t, append(c.flags(n), args...)...)
}

// temporary matches the errors after which an operator repeats a member command, as with etcd.
var temporary = regexp.MustCompile(`unhealthy cluster|in sync with leader`)

// tryCtl runs etcdctl against the running voters until it succeeds or fails for good.
func (c *cluster) tryCtl(args ...string) (out string, err error) {
	c.t.Helper()
	eventually(c.t, "etcdctl", func(context.Context) error {
		out, err = etcdctl(c.t, append(c.flags(c.running()...), args...)...)
		if err != nil && temporary.MatchString(err.Error()) {
			return err
		}
		return nil
	})
	return out, err
}

func (c *cluster) ctl(args ...string) string {
	c.t.Helper()
	out, err := c.tryCtl(args...)
	must(c.t, err)
	return out
}

func (c *cluster) tryBraid(args ...string) (string, error) {
	return run(c.t, binary(c.t, braidBin), slices.Concat(args[:2], c.flags(c.running()...), []string{"--command-timeout=30s"}, args[2:])...)
}

func (c *cluster) braid(args ...string) string {
	c.t.Helper()
	out, err := c.tryBraid(args...)
	must(c.t, err)
	return out
}

func (c *cluster) client(nodes ...*proc.Node) *clientv3.Client {
	c.t.Helper()
	cfg := clientv3.Config{Endpoints: endpoints(nodes), DialTimeout: timeout, Logger: zap.NewNop(), DialOptions: quickReconnect}
	var err error
	if c.tls != nil {
		cfg.TLS, err = c.tls.ClientConfig()
		must(c.t, err)
	}
	if c.auth {
		cfg.Username, cfg.Password = "root", rootPassword
	}
	client, err := clientv3.New(cfg)
	must(c.t, err)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// quickReconnect keeps gRPC's default backoff, which starts at a second, out of the measured pauses.
var quickReconnect = []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, MaxDelay: time.Second},
	MinConnectTimeout: 20 * time.Second,
})}

// id returns a member's id as etcdctl prints it.
func (c *cluster) id(n *proc.Node) string {
	c.t.Helper()
	list := c.ctl("member", "list")
	for line := range strings.Lines(list) {
		if fields := strings.Split(line, ", "); fields[3] == n.PeerURL() {
			return fields[0]
		}
	}
	c.t.Fatalf("%s is not listed:\n%s", n.Name, list)
	return ""
}

var initialCluster = regexp.MustCompile(`ETCD_INITIAL_CLUSTER="(.*)"`)

// add runs member add and configures the node with what that prints.
func (c *cluster) add(n *proc.Node, flags ...string) {
	c.t.Helper()
	out := c.ctl(append([]string{"member", "add", n.Name, "--peer-urls=" + n.PeerURL()}, flags...)...)
	m := initialCluster.FindStringSubmatch(out)
	if m == nil {
		c.t.Fatalf("member add printed:\n%s", out)
	}
	n.InitialCluster, n.Existing = m[1], true
}

// joinAsLearner is kubeadm's sequence: add a learner, start it, promote it, wait for its health.
func (c *cluster) joinAsLearner(n *proc.Node) {
	c.t.Helper()
	c.add(n, "--learner")
	must(c.t, n.Start(bounded(c.t)))
	c.change("can only promote a learner member\n", "promote", c.id(n))
	c.awaitHealthy(n)
	c.setVoters(append(c.voters, n))
}

func (c *cluster) joinAsVoter(n *proc.Node) {
	c.t.Helper()
	c.add(n)
	c.start(n)
	c.setVoters(append(c.voters, n))
}

// unknownOutcome also covers a member that removes itself and exits before it has responded.
var unknownOutcome = regexp.MustCompile(`request timed out|server stopped|error reading from server`)

// change runs a member command whose change outlives a timeout. A repeated command may then fail
// with the error done.
func (c *cluster) change(done, command, id string) {
	c.t.Helper()
	timedOut := false
	eventually(c.t, "member "+command, func(context.Context) error {
		_, err := c.tryCtl("member", command, id)
		switch {
		case err == nil, timedOut && strings.Contains(err.Error(), done):
			return nil
		case !unknownOutcome.MatchString(err.Error()):
			c.t.Fatal(err)
		}
		timedOut = true
		return err
	})
}

// remove removes a member and wipes it at once, as kubeadm reset does.
func (c *cluster) remove(n *proc.Node) {
	c.t.Helper()
	c.change("member not found", "remove", c.id(n))
	c.wipe(n)
	c.setVoters(slices.DeleteFunc(slices.Clone(c.voters), func(v *proc.Node) bool { return v == n }))
}

// setVoters records a change and checks that the member list agrees.
func (c *cluster) setVoters(voters []*proc.Node) {
	c.t.Helper()
	c.voters = voters
	if c.load != nil {
		c.load.followMembers()
	}
	list := c.ctl("member", "list")
	for _, n := range voters {
		if want := fmt.Sprintf("started, %s, %s, %s, false\n", n.Name, n.PeerURL(), n.ClientURL()); !strings.Contains(list, want) {
			c.t.Fatalf("the member list lacks %q:\n%s", want, list)
		}
	}
	if strings.Count(list, "\n") != len(voters) {
		c.t.Fatalf("want %d members:\n%s", len(voters), list)
	}
}

// storeList is the output of braid store list.
type storeList struct {
	ClusterVersion, RegionReplicas int
	Stores                         []store
}

type store struct {
	ID                  uint64
	Name, State, PDRole string
	Alive               bool
	Replicas, Leaders   int
}

func (c *cluster) stores() (list storeList) {
	c.t.Helper()
	must(c.t, json.Unmarshal([]byte(c.braid("store", "list", "-o", "json")), &list))
	return list
}

func (c *cluster) store(n *proc.Node) store {
	c.t.Helper()
	list := c.stores().Stores
	i := slices.IndexFunc(list, func(s store) bool { return s.Name == n.Name })
	if i < 0 {
		c.t.Fatalf("%s is not among the stores %+v", n.Name, list)
	}
	return list[i]
}

// region is an entry of braid region list.
type region struct {
	ID, Epoch uint64
	Peers     []peer
}

type peer struct {
	Store uint64
	Role  string
}

func (c *cluster) regions() []region {
	c.t.Helper()
	var list struct{ Regions []region }
	must(c.t, json.Unmarshal([]byte(c.braid("region", "list", "-o", "json")), &list))
	return list.Regions
}

// awaitReplicas waits for cluster version 6 with the given number of voters, and no other replica,
// in every region.
func (c *cluster) awaitReplicas(voters int) {
	c.t.Helper()
	eventually(c.t, "replica counts", func(context.Context) error {
		if v := c.stores().ClusterVersion; v != 6 {
			return fmt.Errorf("cluster version %d", v)
		}
		for _, r := range c.regions() {
			if len(r.Peers) != voters || slices.ContainsFunc(r.Peers, func(p peer) bool { return p.Role != "voter" }) {
				return fmt.Errorf("want %d voters: %+v", voters, r)
			}
		}
		return nil
	})
}
