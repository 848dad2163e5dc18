package operatorday

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// standby is the cluster that follows the source, until a failure makes the operator replace it.
type standby struct {
	cluster
	day     *day
	probers []*prober
	running bool
	// mayFail says that the source was compacted while the standby could be behind.
	mayFail bool
	// sawAccess says that it has refused all that the source refuses, since the source's last change of access.
	sawAccess bool
	// tookWrite says that it has acknowledged a put of the writer that runs beside the day.
	tookWrite  atomic.Bool
	stopWriter func()
}

func (d *day) startStandby() *standby {
	d.standbys++
	s := &standby{day: d, cluster: newCluster(d.t, fmt.Sprint("standby ", d.standbys), d.braid, *members,
		"--standby-of="+d.source.urls(), "--standby-user=copier:"+copierPassword)}
	s.resume()
	ctx, cancel := context.WithCancel(d.t.Context())
	var writer sync.WaitGroup
	s.stopWriter = func() { cancel(); writer.Wait() }
	d.t.Cleanup(s.stopWriter)
	writer.Go(func() { s.write(ctx) })
	s.awaitCurrent()
	return s
}

// write tries to put a key until the standby takes it.
func (s *standby) write(ctx context.Context) {
	for !s.tookWrite.Load() && proc.Wait(ctx, 200*time.Millisecond) == nil {
		// The standby is often down, and should refuse when it is not.
		if client, err := (randomhistory.Store{Endpoints: s.Endpoints()}).Dial(ctx); err == nil {
			s.tookWrite.Store(tc.ErrOf(client.Put(ctx, "/standby", "")) == nil)
			client.Close()
		}
	}
}

func (s *standby) resume() {
	if s.running {
		return
	}
	s.StartNodes(s.Nodes...)
	s.running, s.probers = true, nil
	for _, n := range s.Nodes {
		s.probers = append(s.probers, newProber(s.T, n.Endpoint()))
	}
}

func (s *standby) halt(kill bool) {
	if s.running {
		s.stop(kill, s.Nodes...)
	}
	s.running = false
}

// awaitCurrent waits until the standby has the source's revision and users, or has failed as it may.
func (s *standby) awaitCurrent() (failed bool) {
	s.T.Helper()
	bounds.Eventually(s.T, "waiting for the standby", func(context.Context) error {
		s.T.Helper()
		status, err := s.StandbyStatus()
		switch failed = status.Phase == "failed"; {
		case failed && !s.mayFail:
			s.T.Fatalf("the standby failed although it was current before each compaction: %s", status.Problem)
		case err == nil && !failed && (status.Phase != "following" || status.Revision != s.day.source.revision() || !status.UsersCurrent):
			return fmt.Errorf("the status is %+v, and the source has revision %d", status, s.day.source.revision())
		}
		return err
	})
	s.mayFail = failed
	return failed
}

// checkEqual compares every member of a current standby with the model.
func (s *standby) checkEqual() {
	s.T.Helper()
	source := s.day.source
	for i, n := range s.Nodes {
		bounds.Eventually(s.T, "the standby's users", func(context.Context) error { return s.probers[i].check(source.currentAccess()) })
		s.probers[i].openStream()
		client := s.Dial(n)
		bounds.Eventually(s.T, "the standby's revision", func(ctx context.Context) error {
			return tc.ErrOf(client.Get(ctx, secretKey, clientv3.WithSerializable(), clientv3.WithRev(source.revision())))
		})
		tc.Must(s.T, source.checkKeys(bounds.Context(s.T), client, 0, source.revision()))
		client.Close()
	}
}

func (s *standby) excess() error {
	for _, p := range s.probers {
		if excess := s.day.source.currentAccess().excess(p.admitted()); len(excess) > 0 {
			return fmt.Errorf("the standby admits %q, whom the source refuses", excess)
		}
	}
	return nil
}

// checkSafe runs after every step. The standby gets time to learn of a change of access, but must never forget it.
func (s *standby) checkSafe() {
	s.T.Helper()
	switch {
	case s.tookWrite.Load():
		s.T.Fatal("the standby took a write without a promotion")
	case !s.running:
	case s.sawAccess:
		tc.Must(s.T, s.excess())
	default:
		bounds.Eventually(s.T, "waiting for the standby to see the change of access", func(context.Context) error { return s.excess() })
		s.sawAccess = true
	}
}

// cutover is a promote command that waits in its switch command, with the source fenced.
type cutover struct {
	*tc.Command
	dir string
}

// The script ends with the test at the latest, which removes its directory.
const switchScript = `: >started; while [ -e started ] && [ ! -s status ]; do sleep 0.05; done; exit "$(cat status)"`

func (s *standby) beginCutover() cutover {
	s.T.Helper()
	c := cutover{bounds.Prepare(s.T, s.day.braid, append([]string{"standby", "promote", "--yes", "--fence-timeout=" + timeout.String(),
		"--switch-command=" + switchScript, "--switch-back-command=true"}, s.ConnectFlags(s.Nodes...)...)...), s.T.TempDir()}
	c.Cmd.Dir = c.dir
	c.Start()
	bounds.Eventually(s.T, "waiting for the switch command", func(context.Context) error {
		if c.Done() {
			s.T.Fatalf("the cut-over ended early with %v: %s", c.Cmd.ProcessState, c)
		}
		return tc.ErrOf(os.Stat(filepath.Join(c.dir, "started")))
	})
	s.checkFenced()
	if s.tookWrite.Load() {
		s.T.Fatal("the standby took a write before its promotion")
	}
	return c
}

func (s *standby) finishSwitch(c cutover, status int) {
	tc.Must(s.T, os.WriteFile(filepath.Join(c.dir, "status"), fmt.Append(nil, status), 0o600))
}

func (s *standby) checkFenced() {
	s.T.Helper()
	source := s.day.source
	source.do("writing to the fenced source", func(ctx context.Context) error {
		if _, err := source.client.Put(ctx, "/fenced", ""); err != nil {
			return err
		}
		return errors.New("it took the write")
	}, rpctypes.ErrCorrupt)
}

// abandonCutover begins a cut-over, and ends it in one of the ways that an operator can.
func (s *standby) abandonCutover(way int) {
	s.T.Helper()
	c := s.beginCutover()
	switch way % 4 {
	case 0:
		s.finishSwitch(c, 1)
	case 1:
		tc.Must(s.T, c.Cmd.Process.Signal(syscall.SIGINT))
	case 2:
		tc.Must(s.T, c.Cmd.Process.Kill())
	case 3:
		s.halt(true)
		s.resume()
		s.finishSwitch(c, 1)
	}
	if c.Wait() == 0 {
		s.T.Fatal("an abandoned cut-over succeeded")
	}
	source := s.day.source
	bounds.Eventually(s.T, "waiting for the end of the fence", func(ctx context.Context) error {
		resp, err := source.client.AlarmList(ctx)
		if err == nil && len(resp.Alarms) > 0 {
			err = fmt.Errorf("the source has the alarms %v", resp.Alarms)
		}
		return err
	})
}

// promote ends the day. The source must stay fenced through a crash.
func (s *standby) promote() {
	s.T.Helper()
	c, source := s.beginCutover(), s.day.source
	s.finishSwitch(c, 0)
	c.Succeeds()
	bounds.Eventually(s.T, "writing to the promoted cluster", func(context.Context) error {
		if !s.tookWrite.Load() {
			return errors.New("no write was acknowledged")
		}
		return nil
	})
	s.checkFenced()
	source.stop(true, source.Nodes...)
	source.StartNodes(source.Nodes...)
	source.reconnect()
	s.checkFenced()

	ctx, client := bounds.Context(s.T), s.Dial(s.Nodes...)
	defer client.Close()
	tc.Must(s.T, source.checkKeys(ctx, client, source.revision(), source.revision()))
	wrongTTL, err := source.checkLeases(ctx, client, source.revision())
	if tc.Must(s.T, err); len(wrongTTL) > 0 {
		s.T.Fatalf("%d leases have another TTL after the promotion, such as %d", len(wrongTTL), wrongTTL[0])
	}
	list, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	if tc.Must(s.T, err); len(list.Leases) != len(source.ttl)-len(source.revoked) {
		s.T.Fatalf("the promoted cluster has %d leases, want %d", len(list.Leases), len(source.ttl)-len(source.revoked))
	}
	tc.Must(s.T, s.probers[0].check(source.currentAccess()))
}
