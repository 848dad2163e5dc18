package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const grownNodes = 6

// operation is something that an operator does to a running cluster.
type operation struct {
	name, about string
	prepare     func(*life, context.Context) error // is not measured; may be nil
	run         func(*life, context.Context) error
	repeatable  bool
	repair      bool // its duration matters more than the clients' latency
	braidOnly   bool
}

var operations = []operation{
	{name: "backup", about: "braid backup", run: (*life).backup, repeatable: true, braidOnly: true},
	{name: "snapshot", about: "etcdctl snapshot save", run: (*life).snapshot, repeatable: true},
	{name: "usage", about: "braid usage", run: command("usage"), repeatable: true, braidOnly: true},
	{name: "verify", about: "braid region verify", run: command("region", "verify"), repeatable: true, braidOnly: true},
	{name: "catch-up-log", about: "a member returns, and catches up by the log", prepare: missWrites(1000), run: (*life).catchUp, repair: true},
	{name: "catch-up-copy", about: "a member returns, and catches up by copies", prepare: missWrites(12_000), run: (*life).catchUp, repair: true},
	{name: "compact", about: "a compaction removes an old version of every key", prepare: (*life).age, run: (*life).compact},
	{name: "defrag", about: "each member is defragmented after such a compaction", prepare: (*life).ageAndCompact, run: (*life).defragment},
	{name: "grow", about: "three members join three", run: (*life).addMembers},
	{name: "replace", about: "a dead member of six is replaced", prepare: (*life).loseMember, run: (*life).replaceMember, repair: true},
	{name: "remove", about: "two of six members are removed", prepare: (*life).addMembers, run: (*life).removeMembers},
}

// braid runs a command of the system under test.
func (l *life) braid(ctx context.Context, args ...string) ([]byte, error) {
	args = slices.Concat(args, l.root.Flags(), []string{"--endpoints=" + strings.Join(tc.URLs(l.serving()[:founders-1]...), ",")})
	cmd := exec.CommandContext(ctx, l.system.bin, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("braid %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

func command(args ...string) func(*life, context.Context) error {
	return func(l *life, ctx context.Context) error {
		_, err := l.braid(ctx, args...)
		return err
	}
}

func (l *life) backup(ctx context.Context) error {
	dir := filepath.Join(l.dir, "backup")
	_, err := l.braid(ctx, "backup", dir)
	return errors.Join(err, os.RemoveAll(dir))
}

func (l *life) snapshot(ctx context.Context) error {
	return l.asRoot(l.nodes[0], func(conn *grpc.ClientConn) error {
		stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			_, err = stream.Recv()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
}

// missWrites stops the last founder, and makes it miss puts of 24 KiB in all regions. 12,000 are more bytes than Braid
// keeps for an absent member, and more entries than etcd does. They leave no data behind.
func missWrites(puts int64) func(*life, context.Context) error {
	return func(l *life, ctx context.Context) error {
		if err := l.nodes[founders-1].Term(ctx); err != nil {
			return err
		}
		filler := strings.Repeat("x", 24<<10)
		var writers errgroup.Group
		for region := range int64(operatedRegions) {
			writers.Go(func() error {
				key := l.data.key(region*l.data.keys/operatedRegions) + "/filler"
				for range puts / operatedRegions {
					if err := l.commit(ctx, clientv3.OpPut(key, filler)); err != nil {
						return err
					}
				}
				return l.commit(ctx, clientv3.OpDelete(key))
			})
		}
		if err := writers.Wait(); err != nil {
			return err
		}
		return l.compactPhysically(ctx)
	}
}

// catchUp returns when another member could be stopped.
func (l *life) catchUp(ctx context.Context) error {
	n := l.nodes[founders-1]
	if err := n.Start(ctx); err != nil {
		return err
	}
	if l.system.name != etcd {
		_, err := l.braid(ctx, "store", "ok-to-stop", l.nodes[0].Name, "--wait")
		return err
	}
	return insist(ctx, func() error { return l.probe(ctx, n, "/readyz") })
}

func (l *life) age(ctx context.Context) error { return l.writeAll(ctx, uint64(len(l.impacts)+1)) }

func (l *life) ageAndCompact(ctx context.Context) error {
	if err := l.age(ctx); err != nil {
		return err
	}
	return l.compactPhysically(ctx)
}

func (l *life) compactPhysically(ctx context.Context) error {
	_, err := l.compactHistory(ctx, true)
	return err
}

// compactHistory compacts at the current revision, and returns that.
func (l *life) compactHistory(ctx context.Context, physical bool) (revision int64, err error) {
	current, err := l.admin.Get(ctx, l.data.key(0))
	if err != nil {
		return 0, err
	}
	revision = current.Header.Revision
	return revision, l.compactAt(ctx, revision, physical)
}

// compact does not wait in its request, as an API server does not. Both systems log the end of the work.
func (l *life) compact(ctx context.Context) error {
	revision, err := l.compactHistory(ctx, false)
	if err != nil {
		return err
	}
	finished := fmt.Appendf(nil, `"msg":"finished scheduled compaction","compact-revision":%d,`, revision)
	for _, n := range l.nodes {
		if err := proc.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
			log, err := os.ReadFile(n.LogPath())
			return bytes.Contains(log, finished), err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (l *life) defragment(ctx context.Context) error {
	for _, n := range l.nodes {
		if err := l.asRoot(n, func(conn *grpc.ClientConn) error {
			_, err := pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{})
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// addMembers grows the cluster to six members, and returns when the data is balanced.
func (l *life) addMembers(ctx context.Context) error {
	if err := l.asRoot(l.nodes[0], func(conn *grpc.ClientConn) (err error) {
		for err == nil && len(l.nodes) < grownNodes {
			_, err = l.join(ctx, pb.NewClusterClient(conn))
		}
		return err
	}); err != nil || l.system.name == etcd {
		return err
	}
	return proc.Poll(ctx, time.Second, func() (bool, error) {
		var list struct {
			Copying struct{ Balanced bool }
			Stores  []tc.Store
		}
		out, err := l.braid(ctx, "store", "list", "-o", "json", "--command-timeout=1m")
		if err != nil {
			return false, err
		}
		err = json.Unmarshal(out, &list)
		return list.Copying.Balanced && !slices.ContainsFunc(list.Stores, func(s tc.Store) bool { return s.Replicas == 0 }), err
	})
}

// loseMember kills the fourth of six members, and waits until the others have noticed.
func (l *life) loseMember(ctx context.Context) error {
	if err := l.addMembers(ctx); err != nil {
		return err
	}
	return errors.Join(l.nodes[founders].Kill(), proc.Wait(ctx, 3*time.Second))
}

func (l *life) replaceMember(ctx context.Context) error {
	dead, heir := l.nodes[founders], l.spare[0]
	l.retire(dead)
	heir.InitialCluster = heir.Name + "=" + heir.PeerURL()
	for _, n := range l.nodes {
		heir.InitialCluster += "," + n.Name + "=" + n.PeerURL()
	}
	if l.system.name == etcd {
		if err := l.removeFromEtcd(ctx, dead); err != nil {
			return err
		}
		return l.addMembers(ctx)
	}
	steps, ctx := errgroup.WithContext(ctx)
	steps.Go(func() error {
		_, err := l.braid(ctx, "store", "replace", dead.Name, "--peer-urls="+heir.PeerURL())
		return err
	})
	steps.Go(func() error {
		return l.asRoot(l.nodes[0], func(conn *grpc.ClientConn) error {
			members := pb.NewClusterClient(conn)
			if err := insist(ctx, func() error { _, err := findMember(ctx, members, heir); return err }); err != nil {
				return err
			}
			_, err := l.join(ctx, members)
			return err
		})
	})
	return steps.Wait()
}

func (l *life) removeMembers(ctx context.Context) error {
	leaving := slices.Clone(l.nodes[grownNodes-2:])
	defer l.retire(leaving...)
	if l.system.name == etcd {
		return errors.Join(l.removeFromEtcd(ctx, leaving[0]), l.removeFromEtcd(ctx, leaving[1]))
	}
	_, err := l.braid(ctx, "store", "remove", leaving[0].Name, leaving[1].Name)
	return err
}

func (l *life) removeFromEtcd(ctx context.Context, n *proc.Node) error {
	return l.asRoot(l.nodes[0], func(conn *grpc.ClientConn) error {
		members := pb.NewClusterClient(conn)
		id, err := findMember(ctx, members, n)
		if err != nil {
			return err
		}
		return insist(ctx, func() error {
			_, err := members.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
			return err
		})
	})
}

func findMember(ctx context.Context, members pb.ClusterClient, n *proc.Node) (id uint64, _ error) {
	list, err := members.MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return slices.Contains(m.PeerURLs, n.PeerURL()) })
	if i < 0 {
		return 0, fmt.Errorf("%s is no member", n.Name)
	}
	return list.Members[i].ID, nil
}

// retire takes nodes out of service. They stay among the spare ones, so that close cleans up after them.
func (c *cluster) retire(nodes ...*proc.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.DeleteFunc(slices.Clone(c.nodes), func(n *proc.Node) bool { return slices.Contains(nodes, n) })
	c.spare = append(c.spare, nodes...)
}
