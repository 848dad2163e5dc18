package large

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// compact is etcdctl compact --physical, with its default timeout.
func (s *stage) compact() {
	rev := s.awaitLoad()
	s.doing("physical compaction")
	began := time.Now()
	ctx, cancel := context.WithTimeout(s.ctx, defaultTimeout)
	defer cancel()
	if _, err := s.c.KV().Compact(ctx, rev, clientv3.WithCompactPhysical()); tooSlow(err) {
		s.miss("a physical compaction failed within the default timeout: %v", err)
	} else {
		tc.Must(s.t, err)
	}
	s.note("physical compaction, time", time.Since(began).Seconds(), "s")
}

// defragment first asks each node as etcdctl does, which may give up, and then waits for it.
func (s *stage) defragment() {
	began := time.Now()
	for _, n := range s.c.Nodes {
		s.doing("defragmenting %s", n.Name)
		ctx, cancel := context.WithTimeout(s.ctx, defaultTimeout)
		_, err := s.c.Client(n).Defragment(ctx, n.ClientURL())
		cancel()
		if tooSlow(err) {
			_, err = s.c.Client(n).Defragment(s.ctx, n.ClientURL())
		}
		tc.Must(s.t, err)
	}
	s.note("time per node", time.Since(began).Seconds()/float64(len(s.c.Nodes)), "s")
	s.note("size of the first node", float64(tc.Value(diskUse(s.c.Nodes[0].DataDir()))(s.t))/mib, "MiB")
}

// hash compares the hashes of up to two nodes.
func (s *stage) hash() {
	rev := s.awaitLoad()
	nodes := s.c.Nodes[:min(2, len(s.c.Nodes))]
	hashes := make([]uint32, len(nodes))
	checkProgress := s.expectProgress(nodes[0], "hash in progress")
	c := s.clusterMeter().measure(func() {
		s.doing("hashing")
		group, ctx := errgroup.WithContext(s.ctx)
		for i, n := range nodes {
			client := s.c.Client(n)
			group.Go(func() error {
				resp, err := client.HashKV(ctx, n.ClientURL(), rev)
				if err == nil {
					hashes[i] = resp.Hash
				}
				return err
			})
		}
		tc.Must(s.t, group.Wait())
	})
	checkProgress(c)
	if slices.Min(hashes) != slices.Max(hashes) {
		s.t.Errorf("the hashes at revision %d differ: %v", rev, hashes)
	}
	s.notePerKey("hash", c, s.count(s.all())*int64(len(nodes)))
}

func (s *stage) usage() {
	var stdout string
	root := s.set.VolumePrefix[:strings.LastIndexByte(s.set.VolumePrefix, '/')+1]
	c := s.clusterMeter().measure(func() { stdout, _ = s.braid("usage", root, "-o", "json") })
	counted := map[string]int64{}
	for _, child := range tc.Parse[struct {
		Children []struct {
			Prefix string
			Keys   int64
		}
	}](s.t, stdout).Children {
		counted[child.Prefix] = child.Keys
	}
	for v := range int64(volumes) {
		if got, want := counted[s.prefix(v)], s.count(s.volume(v)); got != want {
			s.t.Errorf("braid usage counts %d keys in %s, want %d", got, s.prefix(v), want)
		}
	}
	s.notePerKey("usage", c, s.count(s.all()))
}

// checkFiles verifies the files of a stopped founder. The figure is per key of the cluster, of which it may hold a part.
func (s *stage) checkFiles() {
	began := time.Now()
	_, cpu := s.finish("braid debug verify", bounds.Run(s.t, s.bin, "debug", "verify", "--data-dir="+s.founders()[0].DataDir()), began)
	s.notePerKey("check of the files", cost{cpuSeconds: cpu.Seconds(), seconds: time.Since(began).Seconds()}, s.count(s.all()))
}

// checkReplicas restarts a founder with the check that compares all its replicas with their peers.
func (s *stage) checkReplicas() {
	n := s.founders()[replicas-1]
	keys := s.keysByStore()[n.Name]
	args := n.Args
	defer func() { n.Args = args }()
	n.Args = append(slices.Clone(args), "--feature-gates=InitialCorruptCheck=true")
	m := s.clusterMeter()
	checkProgress := s.expectProgress(n, "corruption check in progress")
	var c cost
	s.excusing(nil, func() {
		s.kill(n)
		s.doing("comparing the replicas of %s", n.Name)
		c = m.measure(func() { s.start(n) })
	})
	s.notePerKey("comparison of replicas", c, keys)

	checks := func(result string) float64 {
		return tc.Value(tc.Metric(s.ctx, n.ClientURL(), fmt.Sprintf("braid_corruption_checks_total{result=%q}", result)))(s.t)
	}
	if checks("match") == 0 || checks("mismatch") > 0 {
		s.t.Errorf("%v regions match their peers, and %v differ", checks("match"), checks("mismatch"))
	}
	if skipped := checks("skipped") + checks("partial"); skipped > 0 {
		s.miss("the comparison skipped %v regions", skipped)
	}
	checkProgress(c)
}

// expectProgress returns a check that a node has logged a message during the following work, if that was long.
func (s *stage) expectProgress(n *proc.Node, message string) func(work cost) {
	logged := len(tc.Value(os.ReadFile(n.LogPath()))(s.t))
	return func(work cost) {
		log := string(tc.Value(os.ReadFile(n.LogPath()))(s.t)[logged:])
		if work.seconds > (readyTarget+progressEvery).Seconds() && !strings.Contains(log, message) {
			s.miss("%s did not log %q in %.0f s", n.Name, message, work.seconds)
		}
	}
}

// deleteVolume deletes a tenth of the keys with one request, and waits until every replica has swept them.
func (s *stage) deleteVolume() {
	if s.deletedVolumes == doomedMax {
		s.t.Fatalf("all %d volumes that may be deleted are gone; start over with -fresh", doomedMax)
	}
	v := firstDoomed + s.deletedVolumes
	keys := s.count(s.volume(v))
	m := s.clusterMeter()
	work := func() {
		s.state.Deleting, s.state.BackedUp = true, false
		tc.Must(s.t, s.save())
		s.doing("deleting %d keys", keys)
		checkProgress := s.expectProgress(s.holderOf(s.volume(v).from), "large deletion in progress")
		c := m.measure(func() {
			if resp := tc.Value(s.c.KV().Delete(s.ctx, s.prefix(v), clientv3.WithPrefix()))(s.t); resp.Deleted != keys {
				s.t.Errorf("deleted %d keys, want %d", resp.Deleted, keys)
			}
			for _, n := range s.c.Nodes {
				s.doing("waiting for the sweep on %s", n.Name)
				if resp := tc.Value(s.get(s.ctx, s.c.Client(n), s.prefix(v), clientv3.WithPrefix(), clientv3.WithCountOnly()))(s.t); resp.Count != 0 {
					s.t.Fatalf("%s still counts %d keys", n.Name, resp.Count)
				}
			}
		})
		checkProgress(c)
		s.notePerKey("prefix delete", c, keys)
		s.resolveDeletion()
	}
	neighbour := s.load.Writers[1]
	if slices.ContainsFunc(s.regions(), func(r region) bool {
		return string(r.StartKey) <= neighbour.Prefixes[0]+"\xff" && r.keys.to > s.volume(v).from
	}) {
		s.excusing(neighbour, work)
	} else {
		work()
	}
}

// resolveDeletion finds out whether a deletion has happened, and updates the model.
func (s *stage) resolveDeletion() {
	v := firstDoomed + s.deletedVolumes
	s.doing("waiting for the deletion of %s", s.prefix(v))
	// A write waits for the deletion's locks, which a read would pass. This key never exists.
	s.await("waiting for the deletion", func(ctx context.Context) error { return tc.ErrOf(s.c.KV().Delete(ctx, s.prefix(v))) })
	switch left := tc.Value(s.get(s.ctx, s.c.KV(), s.prefix(v), clientv3.WithPrefix(), clientv3.WithCountOnly()))(s.t).Count; left {
	case 0:
		s.deletedVolumes++
	case s.count(s.volume(v)):
	default:
		s.t.Fatalf("the deletion of %s has left %d of %d keys", s.prefix(v), left, s.count(s.volume(v)))
	}
	s.state.DeletedVolumes, s.state.Deleting = s.deletedVolumes, false
	tc.Must(s.t, s.save())
}

func (s *stage) backup() {
	s.state.BackedUp = false
	tc.Must(s.t, s.save())
	tc.Must(s.t, os.RemoveAll(s.backupDir()))
	s.settle()
	var stdout string
	var cpu time.Duration
	c := s.clusterMeter().measure(func() { stdout, cpu = s.braid("backup", s.backupDir(), "-o", "json") })
	c.cpuSeconds += cpu.Seconds()
	saved := tc.Parse[struct{ Revision, Keys, Bytes int64 }](s.t, stdout)
	if want := s.keysAt(saved.Revision); saved.Keys != want {
		s.t.Fatalf("the backup has %d keys, want %d", saved.Keys, want)
	}
	s.notePerKey("backup", c, saved.Keys)
	s.note("size of the backup", float64(saved.Bytes)/mib, "MiB")
	s.finish("verifying the backup", bounds.Run(s.t, s.bin, "backup", s.backupDir(), "--verify"), time.Now())
	s.state.BackedUp = true
}

// verify reads the whole key space, through all nodes in turn, and compares every key with the model.
func (s *stage) verify() {
	const readers, readBytes = 3, 2 * mib
	step := max(1, readBytes*s.keys/s.state.Bytes)
	group, ctx := errgroup.WithContext(s.ctx)
	group.SetLimit(readers)
	for from := int64(0); from < s.keys && ctx.Err() == nil; from += step {
		s.doing("verified %d of %d keys", from, s.keys)
		n := s.c.Nodes[int(from/step)%len(s.c.Nodes)]
		client := s.c.Client(n)
		group.Go(func() error {
			v := interval{from, min(from+step, s.keys)}
			start, end := s.bounds(v)
			resp, err := s.get(ctx, client, start, clientv3.WithRange(end))
			if err == nil {
				_, err = s.check(v, resp.Kvs, false)
			}
			if err != nil {
				return fmt.Errorf("reading from %q on %s: %w", start, n.Name, err)
			}
			return nil
		})
	}
	tc.Must(s.t, group.Wait())
	tc.Must(s.t, s.ctx.Err())
	s.note("verified", float64(s.count(s.all())), "keys")
}
