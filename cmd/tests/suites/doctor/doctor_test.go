package doctor

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

const volumeBytes = 256 << 20

type finding struct {
	Code, Node, Summary string
	Evidence            []string
	Next                []struct{ Advice, Command string }
}

func threeNodes(t *testing.T) *cluster {
	return newCluster(t, 3, "--region-split-keys=k3,k6").onVolumes().start()
}

func (c *cluster) diagnose(flags ...string) ([]finding, error) {
	cmd := c.Braid(append([]string{"doctor", "-o", "json"}, flags...)...)
	var d struct {
		Status   string
		Findings []finding
	}
	if err := cmd.Decode(&d); err != nil {
		return nil, err
	}
	if want := map[string]int{"healthy": 0, "warning": 3, "critical": 4}[d.Status]; cmd.Wait() != want {
		c.T.Errorf("status %s: got %v, want exit status %d", d.Status, cmd.Cmd.ProcessState, want)
	}
	return d.Findings, nil
}

// expect waits until the findings are exactly those wanted, each as CODE or CODE@NODE, and returns them.
func (c *cluster) expect(want string, flags ...string) (findings []finding) {
	c.T.Helper()
	bounds.Eventually(c.T, "the findings", func(context.Context) (err error) {
		if findings, err = c.diagnose(flags...); err != nil {
			return err
		}
		var got []string
		for _, f := range findings {
			got = append(got, strings.TrimSuffix(f.Code+"@"+f.Node, "@"))
		}
		if len(findings) > 0 {
			c.T.Logf("%v: %v", got, findings[0])
		}
		if !slices.Equal(got, strings.Fields(want)) {
			return fmt.Errorf("got %v, want %q", findings, want)
		}
		return nil
	})
	return findings
}

func (c *cluster) putMany(ctx context.Context, i int) error {
	return tc.ErrOf(c.client.Put(ctx, fmt.Sprint("k", i%100), "value"))
}

// inject runs a fault until stop is called or the test ends.
func (c *cluster) inject(fault func(context.Context) error) (stop func()) {
	return c.load(1, 0, func(ctx context.Context, _ int) error {
		err := fault(ctx)
		if err != nil && !errors.Is(err, context.Canceled) {
			c.T.Error(err)
		}
		return err
	})
}

func TestDoctorHealthy(t *testing.T) {
	for _, flag := range []string{"--region-split-keys=k3,k6", "--single-group"} {
		t.Run(flag, func(t *testing.T) {
			c := newCluster(t, 3, flag).onVolumes().start()
			c.expect("")
			events := c.client.Watch(t.Context(), "k", clientv3.WithPrefix())
			c.load(1, 0, func(context.Context, int) error { r := <-events; return r.Err() })
			c.load(4, 10*time.Millisecond, c.putMany)
			c.load(1, 100*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Grant(ctx, 2)) })
			for range 3 {
				cmd := c.Braid("doctor")
				if cmd.Succeeds(`No findings\.\n$`); strings.Contains(cmd.Output(), " - ") {
					t.Error("want figures from every node")
				}
			}
		})
	}
}

func TestDoctorSlowDisk(t *testing.T) {
	c := threeNodes(t)
	c.load(2, 20*time.Millisecond, c.putMany)
	stop := c.inject(func(ctx context.Context) error { return c.Nodes[1].SlowDisk(ctx, 150*time.Millisecond, patience) })
	c.expect("slow-disk@n2")
	stop()
	c.inject(func(ctx context.Context) error { return c.Nodes[1].StallDisk(ctx, patience) })
	c.expect("disk-stalled@n2 no-spare-voter")
}

func TestDoctorDeadNode(t *testing.T) {
	c := threeNodes(t)
	tc.Must(t, c.Nodes[2].Kill())
	if f := c.expect("node-down@n3 no-spare-voter")[1]; !strings.Contains(f.Summary, "no other member can take") {
		t.Errorf("got %+v", f)
	}
	tc.Must(t, c.Nodes[2].Start(t.Context()))
	c.expect("")
	tc.Must(t, c.Nodes[1].Pause())
	c.expect("node-down@n2 no-spare-voter")
}

func TestDoctorRegionWithoutQuorum(t *testing.T) {
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=b,c,d,e").onVolumes().start()
	c.expect("")
	tc.Must(t, errors.Join(c.Nodes[3].Kill(), c.Nodes[4].Kill()))
	// The placement group keeps three of its five voters.
	steps := c.expect("no-quorum node-down@n4 node-down@n5 no-spare-voter")[0].Next
	for i, step := range steps[1:] { // the dry run, and the recovery
		cmd := exec.CommandContext(t.Context(), "sh", "-c", strings.Replace(step.Command, "braid", `"$0"`, 1), c.Nodes[0].Bin)
		cmd.Stdin = strings.NewReader("yes\n")
		out, err := cmd.CombinedOutput()
		if t.Logf("%s\n%s", step.Command, out); err != nil || !strings.Contains(step.Command, "--lost n4,n5 ") {
			t.Fatalf("step %d: %v", i+2, err)
		}
	}
	c.expect("")
}

func TestDoctorZones(t *testing.T) {
	c := newCluster(t, 4, "--region-replicas=3", "--region-split-keys=b,c,d,e").inZones("a", "a", "b", "b").onVolumes().start()
	for i, f := range c.expect("zone-risk zone-risk") {
		if f.Summary != "losing zone "+"ab"[i:i+1]+" would stop all writes" || !strings.Contains(f.Next[0].Advice, "third zone") {
			t.Errorf("got %+v", f)
		}
	}

	// With a third zone, the scheduler can spread the regions, but not the four voters of the placement group.
	tc.Must(t, c.Nodes[3].Kill())
	tc.Must(t, c.inZones("a", "a", "b", "c").Nodes[3].Start(t.Context()))
	bounds.Eventually(t, "the advice", func(context.Context) error {
		if f := c.expect("zone-risk")[0]; len(f.Evidence) > 1 || !strings.Contains(f.Next[0].Advice, "too few members") {
			return fmt.Errorf("got %+v", f)
		}
		return nil
	})
	tc.Must(t, c.Nodes[1].Kill())
	// If n2 has led PD, the time is unknown until another member does.
	bounds.Eventually(t, "the time of the repair", func(context.Context) error {
		f := c.expect("node-down@n2 no-spare-voter zone-risk")[1] // its zone is remembered
		if !strings.Contains(f.Summary, "repair begins within ") {
			return fmt.Errorf("got %+v", f)
		}
		return nil
	})
}

func TestDoctorWithAuthAndNoQuorum(t *testing.T) {
	c := threeNodes(t)
	c.EnableAuth("secret")
	c.Braid("region", "split", "m", "--user=root:secret").Succeeds() // so that the log does not end with the change of users
	tc.Must(t, errors.Join(c.Nodes[1].Kill(), c.Nodes[2].Kill()))
	c.expect("pd-no-quorum no-quorum node-down@n2 node-down@n3", "--user=root:secret")
	if _, err := c.diagnose(); err == nil || !strings.Contains(err.Error(), "exit status 1") || !strings.Contains(err.Error(), "user name is empty") {
		t.Errorf("without a user: %v", err)
	}
	tc.Must(t, c.Nodes[0].Kill())
	tc.Must(t, c.Nodes[0].Launch())
	c.expect("pd-no-quorum no-quorum node-starting@n1 node-down@n2 node-down@n3", "--user=root:secret")
}

func TestDoctorSlowWatcher(t *testing.T) {
	c := threeNodes(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	// A raw stream, because etcd's client would read and buffer.
	stream, err := pb.NewWatchClient(c.client.ActiveConnection()).Watch(ctx)
	tc.Must(t, err)
	tc.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("jobs")}}}))
	tc.Must(t, tc.ErrOf(stream.Recv()))
	for range 500 { // more than gRPC's largest window and the stream's queue
		tc.Must(t, tc.ErrOf(c.client.Put(ctx, "jobs", strings.Repeat("v", 64<<10))))
	}
	if line := c.expect("slow-watcher@n1")[0].Evidence[0]; !strings.Contains(line, `"jobs"`) || !strings.Contains(line, "127.0.0.1:") {
		t.Errorf("%q lacks the key or the client", line)
	}
	cancel()
	c.expect("")
}

func TestDoctorLeaseStorm(t *testing.T) {
	c := threeNodes(t)
	c.load(64, 60*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Grant(ctx, 2)) })
	c.expect("lease-storm")
}

func TestDoctorHotKey(t *testing.T) {
	const key = "k5/it's $HOME"
	c := threeNodes(t)
	for _, op := range []clientv3.Op{clientv3.OpPut(key, "v"), clientv3.OpGet(key)} {
		stop := c.load(128, 50*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Do(ctx, op)) })
		f := c.expect("hot-key")[0]
		stop()
		script := strings.Replace(f.Next[0].Command, "braid", `"$0"`, 1) + " --endpoints " + c.Nodes[0].Endpoint()
		out, err := exec.Command("sh", "-c", script, c.Nodes[0].Bin).CombinedOutput()
		if err != nil || !strings.Contains(f.Summary, key) || !strings.Contains(string(out), `["k3", "k6")`) {
			t.Errorf("%v: %v: %s", f, err, out)
		}
	}
}

func TestDoctorNoCompaction(t *testing.T) {
	c := threeNodes(t)
	stop := c.load(256, 0, c.putMany)
	command := c.expect("no-compaction")[0].Next[0].Command
	stop()
	var revision int64
	tc.Must(t, tc.ErrOf(fmt.Sscanf(command, "etcdctl compact %d", &revision)))
	tc.Must(t, tc.ErrOf(c.client.Compact(t.Context(), revision)))
	c.expect("")
}

func TestDoctorDiskNearlyFull(t *testing.T) {
	c := threeNodes(t)
	c.expect("")
	tc.Must(t, c.volumes[1].Fill(volumeBytes*13/100))
	c.expect("disk-nearly-full@n2")
	tc.Must(t, c.volumes[1].Fill(volumeBytes*5/100))
	c.expect("alarm@n2 disk-nearly-full@n2")
}
