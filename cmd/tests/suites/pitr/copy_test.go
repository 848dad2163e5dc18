package pitr

import (
	"fmt"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

func (c *cluster) raiseAlarm(member uint64, alarm pb.AlarmType) {
	c.T.Helper()
	tc.Value(clientv3.RetryMaintenanceClient(c.client, c.client.ActiveConnection()).Alarm(c.T.Context(),
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: alarm}))(c.T)
}

// firstResponse describes what a watch of all keys receives first.
func (c *cluster) firstResponse(rev int64) string {
	resp := <-c.client.Watch(c.T.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(rev))
	if resp.CompactRevision != 0 {
		return fmt.Sprint("compacted at ", resp.CompactRevision)
	}
	var events []string
	for _, e := range resp.Events {
		events = append(events, fmt.Sprintf("%v %s", e.Type, e.Kv.Key))
	}
	return fmt.Sprint(events)
}

// eachCopy runs a test on a one-off backup and on a snapshot of a source, which this build and release 0.3 have made.
func eachCopy(t *testing.T, prepare func(source *cluster), test func(t *testing.T, r *repository, released bool)) {
	eachWriter(t, func(t *testing.T, writer, r *repository) {
		source := newBraid(t, 1, "--region-split-keys=b")
		if writer.bin != "" {
			source = newCluster(t, writer.bin, 1, "--region-split-keys=b")
		}
		prepare(source.start())
		writer.run("backup", "--endpoints", source.Endpoints()[0])
		snapshot := source.snapshot()
		source.stop()
		test(t, r, writer.bin != "")
		test(t, snapshot, writer.bin != "")
	})
}

func TestLastRevisionIsWholeOrCompacted(t *testing.T) {
	t.Parallel()
	const rev = 3
	eachCopy(t, func(source *cluster) {
		source.put("a", "1")
		tc.Value(source.client.Txn(source.T.Context()).Then(clientv3.OpDelete("a"), clientv3.OpPut("b", "2")).Commit())(source.T)
	}, func(t *testing.T, r *repository, released bool) {
		c := r.restore("--keep-revision")
		c.expect("b=2")
		// A copy of the copy must not pass for whole.
		second := newRepository(t)
		second.run("backup", "--endpoints", c.Endpoints()[0])
		for _, c := range []*cluster{c, second.restore("--keep-revision")} {
			got := c.firstResponse(rev)
			if whole := got == "[DELETE a PUT b]" || got == "[PUT b DELETE a]"; !released && !whole || released && got != "compacted at 4" || c.revision() != rev {
				t.Errorf("a watch from revision %d got %s, and the cluster is at %d", rev, got, c.revision())
			}
		}
		newRepository(t).backup(c).await(rev).stop()
		if got := c.firstResponse(c.put("c", "")); got != "[PUT c]" {
			t.Errorf("a watch from the next revision got %s", got)
		}
	})
}

func TestAlarmsAreNotRestored(t *testing.T) {
	t.Parallel()
	eachCopy(t, func(source *cluster) {
		member := tc.Value(source.client.Put(source.T.Context(), "a", "1"))(source.T).Header.MemberId
		source.raiseAlarm(member, pb.AlarmType_NOSPACE)
		source.raiseAlarm(member, pb.AlarmType_CORRUPT)
	}, func(t *testing.T, r *repository, _ bool) {
		c := r.restore()
		c.put("b", "2")
		c.expect("a=1 b=2")
	})
}

func TestRecoveryDropsAlarmsOfRemovedMembers(t *testing.T) {
	t.Parallel()
	c, r := newBraid(t, 2).start(), newRepository(t)
	c.put("a", "1")
	c.raiseAlarm(tc.Value(c.client.Status(t.Context(), c.Endpoints()[1]))(t).Header.MemberId, pb.AlarmType_NOSPACE)
	c.stop()
	for _, flag := range []string{"--to-backup=" + r.location, "--yes"} {
		bounds.Run(t, c.Bin, "recover", "--data-dir", c.Nodes[0].DataDir(), "--from", c.Nodes[1].DataDir(), flag).Succeeds()
	}
	c.Nodes = c.Nodes[:1]
	for _, c := range []*cluster{c.start(), r.restore()} {
		c.put("b", "2")
		c.expect("a=1 b=2")
	}
}

func TestImportWithWALInTheDataDirectory(t *testing.T) {
	t.Parallel()
	c := newCluster(t, tc.Etcd(t), 1, "--backend-batch-interval=1h")
	n := c.Nodes[0]
	n.Args = append(n.Args, "--wal-dir", filepath.Join(n.DataDir(), "wal"))
	c.start().put("a", "only in the WAL")
	c.stop()
	n.Bin = tc.Braid(t)
	c.start().put("b", "2")
	c.stop()
	c.start().expect("a=only in the WAL b=2")
}
