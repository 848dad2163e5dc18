// Package standby tests a standby and its cut-over on real processes.
package standby

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
)

var (
	long  = flag.Bool("long", false, "run every test, and follow etcd's earlier lines too")
	seed  = flag.Uint64("seed", 1, "seed of the histories and of the faults' timing")
	steps = flag.Int("steps", randomhistory.DeckSize, "steps in each part of a history")
)

// timeout bounds every wait. It detects hangs and does not measure speed.
const timeout = 90 * time.Second

var braidBin = sync.OnceValues(etcdbin.Braid)

// inShort begins a test of both forms.
func inShort(t *testing.T) { t.Parallel() }

// inLong begins a test of the long form.
func inLong(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	t.Parallel()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func bounded(t *testing.T) context.Context { return within(t, timeout) }

// eventually repeats try until it succeeds. Each attempt has a few seconds.
func eventually(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	var last error
	if proc.Poll(bounded(t), 50*time.Millisecond, func() (bool, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		last = try(ctx)
		return last == nil, nil
	}) != nil {
		t.Fatalf("%s: still failing after %s: %v", what, timeout, last)
	}
}

// repeat runs step in the background until stop is called. stop lets the current step finish.
func repeat(t *testing.T, step func(context.Context) error) (stop func()) {
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stopped:
				return
			default:
			}
			if err := step(t.Context()); t.Context().Err() != nil {
				return
			} else if err != nil {
				t.Error(err)
				return
			}
		}
	}()
	stop = sync.OnceFunc(func() { close(stopped); <-done })
	t.Cleanup(stop)
	return stop
}

// program is a kind of source.
type program struct {
	name string
	bin  func() (string, error)
	args []string
}

var (
	etcd  = program{"etcd-" + etcdbin.Version, etcdbin.Etcd, nil}
	braid = program{"braid", braidBin, []string{"--region-split-keys=" + randomhistory.SplitKeys}}
)

// forSources runs a test for each kind of source. The short form has only those that are named.
func forSources(t *testing.T, short []program, test func(*testing.T, program)) {
	t.Parallel()
	all := []program{etcd, braid}
	for _, version := range etcdbin.OlderVersions {
		all = append(all, program{"etcd-" + version, func() (string, error) { return etcdbin.OlderEtcd(version) }, nil})
	}
	for _, p := range all {
		t.Run(p.name, func(t *testing.T) {
			if slices.ContainsFunc(short, func(s program) bool { return s.name == p.name }) {
				inShort(t)
			} else {
				inLong(t)
			}
			test(t, p)
		})
	}
}

// cluster is a source or a standby. It is owned by the test's goroutine.
type cluster struct {
	*proc.Cluster
	t       *testing.T
	program program
	dir     string
	certs   *certificates
	clients map[*proc.Node]*clientv3.Client
}

// newCluster prepares a cluster. Its logs are kept if the test fails.
func newCluster(t *testing.T, role string, p program, size int, args ...string) *cluster {
	t.Helper()
	bin, err := p.bin()
	must(t, err)
	dir, err := os.MkdirTemp("", "braid-standby-"+role+"-")
	must(t, err)
	c := &cluster{t: t, program: p, dir: dir, clients: map[*proc.Node]*clientv3.Client{}}
	c.Cluster, err = proc.NewCluster(bin, dir, size, slices.Concat([]string{"--bcrypt-cost=4"}, p.args, args)...)
	must(t, err)
	t.Cleanup(func() {
		must(t, c.Kill())
		if !t.Failed() {
			must(t, os.RemoveAll(dir))
			return
		}
		t.Logf("the %s's logs are in %s", role, dir)
		for _, n := range c.Nodes {
			must(t, os.RemoveAll(n.DataDir()))
		}
	})
	return c
}

// startSource returns a running source.
func startSource(t *testing.T, p program, size int, args ...string) *cluster {
	t.Helper()
	c := newCluster(t, "source", p, size, args...)
	c.start(c.Nodes...)
	return c
}

func (c *cluster) start(nodes ...*proc.Node) {
	c.t.Helper()
	must(c.t, (&proc.Cluster{Nodes: nodes}).Start(bounded(c.t)))
	for _, n := range nodes {
		if client := c.clients[n]; client != nil {
			client.ActiveConnection().ResetConnectBackoff()
		}
	}
}

// kill ends the nodes at the same moment, so that none takes over from another.
func (c *cluster) kill(nodes ...*proc.Node) {
	c.t.Helper()
	for _, n := range nodes {
		must(c.t, n.CheckRunning())
		must(c.t, n.Signal(syscall.SIGKILL))
	}
	for _, n := range nodes {
		<-n.Exited()
	}
}

func (c *cluster) crash(nodes ...*proc.Node) {
	c.t.Helper()
	c.kill(nodes...)
	c.start(nodes...)
}

func (c *cluster) running() []*proc.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return !n.Running() })
}

func urls(nodes []*proc.Node) (list []string) {
	for _, n := range nodes {
		list = append(list, n.ClientURL())
	}
	return list
}

// dial returns a new client, which is root if authentication is enabled.
func (c *cluster) dial(endpoints ...string) (client *clientv3.Client) {
	c.t.Helper()
	store := randomhistory.Store{Endpoints: endpoints}
	if c.certs != nil {
		store.TLS = c.certs.config
	}
	eventually(c.t, "connecting", func(context.Context) (err error) {
		// The client must outlive the goroutines that the test's cleanups stop.
		client, err = store.Dial(context.Background())
		return err
	})
	c.t.Cleanup(func() { client.Close() })
	return client
}

func (c *cluster) client(n *proc.Node) *clientv3.Client {
	c.t.Helper()
	if c.clients[n] == nil {
		c.clients[n] = c.dial(n.ClientURL())
	}
	return c.clients[n]
}

// kv is a client of the first running node.
func (c *cluster) kv() *clientv3.Client {
	c.t.Helper()
	return c.client(c.running()[0])
}

func (c *cluster) memberStatus(ctx context.Context, n *proc.Node) (*pb.StatusResponse, error) {
	return pb.NewMaintenanceClient(c.client(n).ActiveConnection()).Status(ctx, &pb.StatusRequest{})
}

func (c *cluster) leader() (leader *proc.Node) {
	c.t.Helper()
	eventually(c.t, "finding the leader", func(ctx context.Context) error {
		errs := errors.New("no member leads")
		for _, n := range c.running() {
			s, err := c.memberStatus(ctx, n)
			if err == nil && s.Leader == s.Header.MemberId {
				leader = n
				return nil
			}
			errs = errors.Join(errs, err)
		}
		return errs
	})
	return leader
}

// follower returns a running member that does not lead.
func (c *cluster) follower() *proc.Node {
	c.t.Helper()
	leader, nodes := c.leader(), c.running()
	return nodes[(slices.Index(nodes, leader)+1)%len(nodes)]
}

func (c *cluster) moveLeader(to *proc.Node) {
	c.t.Helper()
	eventually(c.t, "moving the leader to "+to.Name, func(ctx context.Context) error {
		s, err := c.memberStatus(ctx, to)
		if err == nil && s.Leader != s.Header.MemberId {
			_, err = c.client(c.leader()).MoveLeader(ctx, s.Header.MemberId)
		}
		return err
	})
}

// put retries while the cluster is unavailable, and fails on a refusal.
func (c *cluster) put(key, value string, opts ...clientv3.OpOption) (rev int64) {
	c.t.Helper()
	eventually(c.t, "putting "+key, func(ctx context.Context) error {
		resp, err := c.kv().Put(ctx, key, value, opts...)
		if err == nil {
			rev = resp.Header.Revision
		} else if !randomhistory.Unavailable(err) {
			c.t.Helper()
			c.t.Fatalf("putting %s: %v", key, err)
		}
		return err
	})
	return rev
}

// get reads serializably, so that it works on a standby too.
func (c *cluster) get(key string, opts ...clientv3.OpOption) (resp *clientv3.GetResponse) {
	c.t.Helper()
	eventually(c.t, "reading "+key, func(ctx context.Context) (err error) {
		resp, err = c.kv().Get(ctx, key, append(opts, clientv3.WithSerializable())...)
		return err
	})
	return resp
}

// sync makes the first running node apply all that was acknowledged, and returns its revision.
func (c *cluster) sync() (rev int64) {
	c.t.Helper()
	eventually(c.t, "reading linearizably", func(ctx context.Context) error {
		resp, err := c.kv().Get(ctx, "a")
		if err == nil {
			rev = resp.Header.Revision
		}
		return err
	})
	return rev
}

func (c *cluster) enableAuth() {
	c.t.Helper()
	must(c.t, randomhistory.EnableAuth(bounded(c.t), c.kv()))
	clear(c.clients) // a client whose certificate names a user would never log in
}

func (c *cluster) grant(ttl int64) clientv3.LeaseID {
	c.t.Helper()
	resp, err := c.kv().Grant(bounded(c.t), ttl)
	must(c.t, err)
	return resp.ID
}

func (c *cluster) compact(rev int64) {
	c.t.Helper()
	_, err := c.kv().Compact(bounded(c.t), rev, clientv3.WithCompactPhysical())
	must(c.t, err)
}

func (c *cluster) record() randomhistory.Recording {
	c.t.Helper()
	c.sync()
	r, err := randomhistory.Record(bounded(c.t), c.kv())
	must(c.t, err)
	return r
}

func (c *cluster) alarms() (alarms []*pb.AlarmMember) {
	c.t.Helper()
	eventually(c.t, "listing the alarms", func(ctx context.Context) error {
		resp, err := c.kv().AlarmList(ctx)
		if err == nil {
			alarms = resp.Alarms
		}
		return err
	})
	return alarms
}

func (c *cluster) alarm(action pb.AlarmRequest_AlarmAction, a *pb.AlarmMember) {
	c.t.Helper()
	request := &pb.AlarmRequest{Action: action, MemberID: a.MemberID, Alarm: a.Alarm}
	_, err := pb.NewMaintenanceClient(c.kv().ActiveConnection()).Alarm(bounded(c.t), request)
	must(c.t, err)
}

// disarm does what etcdctl alarm disarm does, and returns the alarms.
func (c *cluster) disarm() []*pb.AlarmMember {
	c.t.Helper()
	alarms := c.alarms()
	for _, a := range alarms {
		c.alarm(pb.AlarmRequest_DEACTIVATE, a)
	}
	return alarms
}

// join starts a new member with the flags of the first.
func (c *cluster) join() *proc.Node {
	c.t.Helper()
	addrs, err := proc.FreeAddrs(2)
	must(c.t, err)
	n := proc.New(c.Nodes[0].Config)
	n.Name, n.Client, n.Peer, n.Existing = fmt.Sprint("n", len(c.Nodes)+1), addrs[0], addrs[1], true
	n.Dir, n.InitialCluster = filepath.Join(c.dir, n.Name), c.Nodes[len(c.Nodes)-1].InitialCluster+","+n.Name+"="+n.PeerURL()
	eventually(c.t, "adding a member", func(ctx context.Context) error {
		_, err := c.kv().MemberAdd(ctx, []string{n.PeerURL()})
		return err
	})
	c.Nodes = append(c.Nodes, n)
	c.start(n)
	return n
}
