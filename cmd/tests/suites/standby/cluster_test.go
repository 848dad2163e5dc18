// Package standby tests a standby and its cut-over on real processes.
package standby

import (
	"context"
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

var (
	long  = flag.Bool("long", false, "run every test, and follow etcd's earlier lines too")
	seed  = flag.Uint64("seed", 1, "seed of the histories and of the faults' timing")
	steps = flag.Int("steps", randomhistory.DeckSize, "steps in each part of a history")
)

// timeout bounds every wait. It detects hangs and does not measure speed.
const timeout = 90 * time.Second

var bounds = tc.Bounds{Timeout: timeout, Interval: 50 * time.Millisecond, Attempt: 5 * time.Second, Command: 3 * timeout}

// inShort begins a test of both forms.
func inShort(t *testing.T) { t.Parallel() }

// inLong begins a test of the long form.
func inLong(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	t.Parallel()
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
	braid = program{"braid", etcdbin.Braid, []string{"--region-split-keys=" + randomhistory.SplitKeys}}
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

// cluster is a source or a standby. Its clients and commands are root if authentication is enabled.
type cluster struct {
	*tc.Cluster
	program program
}

func newCluster(t *testing.T, role string, p program, size int, args ...string) *cluster {
	c := &cluster{tc.New(t, bounds, tc.Value(p.bin())(t), size, slices.Concat(p.args, args)...), p}
	c.Role, c.RetryDial, c.Config.DialTimeout = role, true, 30*time.Second
	c.logIn()
	return c
}

// logIn also replaces the shared clients.
func (c *cluster) logIn() { c.LogIn("root", randomhistory.RootPassword) }

// startSource returns a running source.
func startSource(t *testing.T, p program, size int, args ...string) *cluster {
	t.Helper()
	c := newCluster(t, "source", p, size, args...)
	c.StartAll()
	return c
}

func (c *cluster) crash(nodes ...*proc.Node) {
	c.T.Helper()
	c.KillNodes(nodes...)
	c.StartNodes(nodes...)
}

// follower returns a running member that does not lead.
func (c *cluster) follower() *proc.Node {
	c.T.Helper()
	leader, nodes := c.Leader(), c.Running()
	return nodes[(slices.Index(nodes, leader)+1)%len(nodes)]
}

func (c *cluster) moveLeader(to *proc.Node) {
	c.T.Helper()
	bounds.Eventually(c.T, "moving the leader to "+to.Name, func(ctx context.Context) error {
		s, err := c.MemberStatus(ctx, to)
		if err == nil && s.Leader != s.Header.MemberId {
			_, err = c.Client(c.Leader()).MoveLeader(ctx, s.Header.MemberId)
		}
		return err
	})
}

// put retries while the cluster is unavailable, and fails on a refusal.
func (c *cluster) put(key, value string, opts ...clientv3.OpOption) (rev int64) {
	c.T.Helper()
	bounds.Eventually(c.T, "putting "+key, func(ctx context.Context) error {
		resp, err := c.KV().Put(ctx, key, value, opts...)
		if err == nil {
			rev = resp.Header.Revision
		} else if !randomhistory.Unavailable(err) {
			c.T.Helper()
			c.T.Fatalf("putting %s: %v", key, err)
		}
		return err
	})
	return rev
}

// get reads serializably, so that it works on a standby too.
func (c *cluster) get(key string, opts ...clientv3.OpOption) (resp *clientv3.GetResponse) {
	c.T.Helper()
	bounds.Eventually(c.T, "reading "+key, func(ctx context.Context) (err error) {
		resp, err = c.KV().Get(ctx, key, append(opts, clientv3.WithSerializable())...)
		return err
	})
	return resp
}

// sync makes the first running node apply all that was acknowledged, and returns its revision.
func (c *cluster) sync() (rev int64) {
	c.T.Helper()
	bounds.Eventually(c.T, "reading linearizably", func(ctx context.Context) error {
		resp, err := c.KV().Get(ctx, "a")
		if err == nil {
			rev = resp.Header.Revision
		}
		return err
	})
	return rev
}

func (c *cluster) enableAuth() {
	c.T.Helper()
	tc.Must(c.T, randomhistory.EnableAuth(bounds.Context(c.T), c.KV()))
	c.logIn() // a client whose certificate names a user would never log in
}

func (c *cluster) grant(ttl int64) clientv3.LeaseID {
	c.T.Helper()
	resp, err := c.KV().Grant(bounds.Context(c.T), ttl)
	tc.Must(c.T, err)
	return resp.ID
}

func (c *cluster) compact(rev int64) {
	c.T.Helper()
	_, err := c.KV().Compact(bounds.Context(c.T), rev, clientv3.WithCompactPhysical())
	tc.Must(c.T, err)
}

func (c *cluster) record() randomhistory.Recording {
	c.T.Helper()
	c.sync()
	r, err := randomhistory.Record(bounds.Context(c.T), c.KV())
	tc.Must(c.T, err)
	return r
}

func (c *cluster) alarms() (alarms []*pb.AlarmMember) {
	c.T.Helper()
	bounds.Eventually(c.T, "listing the alarms", func(ctx context.Context) error {
		resp, err := c.KV().AlarmList(ctx)
		if err == nil {
			alarms = resp.Alarms
		}
		return err
	})
	return alarms
}

func (c *cluster) alarm(action pb.AlarmRequest_AlarmAction, a *pb.AlarmMember) {
	c.T.Helper()
	request := &pb.AlarmRequest{Action: action, MemberID: a.MemberID, Alarm: a.Alarm}
	_, err := pb.NewMaintenanceClient(c.KV().ActiveConnection()).Alarm(bounds.Context(c.T), request)
	tc.Must(c.T, err)
}

// disarm does what etcdctl alarm disarm does, and returns the alarms.
func (c *cluster) disarm() []*pb.AlarmMember {
	c.T.Helper()
	alarms := c.alarms()
	for _, a := range alarms {
		c.alarm(pb.AlarmRequest_DEACTIVATE, a)
	}
	return alarms
}

// join starts a new member.
func (c *cluster) join() *proc.Node {
	c.T.Helper()
	n := c.NewNode()
	n.InitialCluster, n.Existing = c.Nodes[len(c.Nodes)-1].InitialCluster+","+n.Name+"="+n.PeerURL(), true
	bounds.Eventually(c.T, "adding a member", func(ctx context.Context) error {
		_, err := c.KV().MemberAdd(ctx, []string{n.PeerURL()})
		return err
	})
	c.Nodes = append(c.Nodes, n)
	c.StartNodes(n)
	return n
}
