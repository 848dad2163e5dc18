package node

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/standby"
	"braid/mvcc"
	"braid/region/regionpb"
)

// newStandby starts a source with two regions and a few revisions, and a standby that has caught up with it.
func newStandby(t *testing.T, size int) (source *testNode, c *testCluster) {
	sources := newCluster(t, 1, splitAt("m"))
	source = sources.nodes[0]
	sources.start(source)
	for _, key := range []string{"a", "b", "a", "x", "y"} {
		source.put(key, "1")
	}
	sources.noError(second(source.kv.DeleteRange(within(t), &pb.DeleteRangeRequest{Key: []byte("x"), RangeEnd: []byte("z")})))
	c = newCluster(t, size, func(cfg *config.Config) { cfg.Standby.Source = source.cfg.ListenClientURLs })
	c.start(c.nodes...)
	c.awaitStandby(7)
	return source, c
}

func (c *testCluster) awaitStandby(rev int64) {
	c.t.Helper()
	for _, n := range c.nodes {
		c.eventually("the standby has caught up", func() bool {
			r := n.n.standby.Report()
			return r.State.Phase == standbypb.Phase_FOLLOWING && r.Revision == rev
		})
	}
}

// cutOver calls fenced behind the fence, and returns the last event.
func (n *testNode) cutOver(attempt uint64, fenced func()) (*standbypb.CutOverEvent, error) {
	stream, err := standbypb.NewStandbyClient(n.conn).CutOver(within(n.t))
	n.noError(err)
	n.noError(stream.Send(&standbypb.CutOverRequest{Start: &standbypb.CutOverRequest_Start{Attempt: attempt, FenceTimeoutMs: patience.Milliseconds()}}))
	for {
		event, err := stream.Recv()
		switch {
		case err != nil || event.Kind == standbypb.CutOverEvent_PROMOTED:
			return event, err
		case event.Kind == standbypb.CutOverEvent_PROGRESS || event.Kind == standbypb.CutOverEvent_RELEASED:
			continue
		case event.Kind == standbypb.CutOverEvent_FENCED:
			fenced()
		}
		if err := stream.Send(&standbypb.CutOverRequest{}); !errors.Is(err, io.EOF) {
			n.noError(err)
		}
	}
}

func TestStandby(t *testing.T) {
	t.Parallel()
	source, c := newStandby(t, 3)
	n := c.nodes[0]
	leases := pb.NewLeaseClient(source.conn)
	c.noError(second(leases.LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: 5, TTL: 600})))
	c.noError(second(source.kv.Put(within(t), &pb.PutRequest{Key: []byte("z"), Lease: 5})))
	c.awaitStandby(8)

	// The snapshot has neither of the deletions at its revision.
	watch, err := pb.NewWatchClient(n.conn).Watch(within(t))
	c.noError(err)
	c.noError(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("x"), RangeEnd: []byte("z"), StartRevision: 7}}}))
	c.noError(second(watch.Recv()))
	if resp, err := watch.Recv(); err != nil || len(resp.Events) != 2 {
		t.Fatalf("revision 7: %v, %v", resp, err)
	}
	for name, err := range map[string]error{
		"put":     second(n.kv.Put(within(t), &pb.PutRequest{Key: []byte("a")})),
		"get":     second(n.kv.Range(within(t), &pb.RangeRequest{Key: []byte("a")})),
		"txn":     second(n.kv.Txn(within(t), &pb.TxnRequest{})),
		"compact": second(n.kv.Compact(within(t), &pb.CompactionRequest{Revision: 8})),
		"revoke":  second(pb.NewLeaseClient(n.conn).LeaseRevoke(within(t), &pb.LeaseRevokeRequest{ID: 5})),
		"user":    second(pb.NewAuthClient(n.conn).UserAdd(within(t), &pb.AuthUserAddRequest{Name: "u"})),
		"convert": second(adminpb.NewAdminClient(n.conn).Convert(within(t), &adminpb.ConvertRequest{})),
	} {
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "standby") {
			t.Errorf("%s: %v", name, err)
		}
	}
	for path, want := range map[string]string{"/metrics": "braid_standby_lag_revisions 0", "/status/view": `"phase":"following"`} {
		resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(n.cfg.ListenClientURLs[0].String() + path)
		c.noError(err)
		if body, err := io.ReadAll(resp.Body); !strings.Contains(string(body), want) {
			t.Errorf("%s lacks %s: %v", path, want, errors.Join(err, resp.Body.Close()))
		}
		resp.Body.Close()
	}

	c.restart(c.nodes...)
	c.awaitStandby(source.put("c", "2"))
	for _, n := range c.nodes {
		if got := n.n.engine.LiveKeys(); got != 4 || n.n.leases.Stats().Leases != 0 {
			t.Errorf("%s counts %d keys, and times %d leases", n.cfg.Name, got, n.n.leases.Stats().Leases)
		}
	}

	_, err = n.cutOver(1, func() {
		c.noError(second(pb.NewAuthClient(source.conn).RoleAdd(within(t), &pb.AuthRoleAddRequest{Name: "r"})))
	})
	if !strings.Contains(fmt.Sprint(err), "users or roles have changed") {
		t.Fatal(err)
	}
	last := source.put("d", "3")
	want, held := source.all(), make(chan error, 1)
	event, err := n.cutOver(2, func() {
		if _, err := source.kv.Put(within(t), &pb.PutRequest{Key: []byte("a")}); status.Code(err) != codes.DataLoss {
			t.Errorf("a put to the fenced source: %v", err)
		}
		go func() { held <- second(n.kv.Range(within(t), &pb.RangeRequest{Key: []byte("a")})) }()
	})
	if err != nil || event.Revision != last || event.Keys != 5 || event.Leases != 1 || !event.MultiGroup {
		t.Fatalf("%v, %v", event, err)
	}
	c.noError(<-held)

	c.nodes[0].cfg.Standby = config.Standby{}
	c.nodes[1].cfg.Standby.User, c.nodes[1].cfg.Standby.PasswordFile = "root", filepath.Join(t.TempDir(), "deleted")
	c.restart(c.nodes...)
	if got := n.all(); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	c.noError(second(pb.NewAuthClient(n.conn).RoleGet(within(t), &pb.AuthRoleGetRequest{Role: "r"})))
	c.noError(second(pb.NewLeaseClient(n.conn).LeaseRevoke(within(t), &pb.LeaseRevokeRequest{ID: 5})))
	if got := n.all(); strings.Contains(got, "z=") || !strings.HasPrefix(got, fmt.Sprint(last+1, ":")) {
		t.Errorf("after the revocation: %s", got)
	}
}

func TestCutOverFindsDifferences(t *testing.T) {
	t.Parallel()
	for want, planted := range map[string]mvcc.Version{
		`only the standby has key "aa"`:  {Key: []byte("aa"), Mod: 2, Sub: 9, Create: 2, Version: 1},
		`only the standby has key "zz"`:  {Key: []byte("zz"), Mod: 2, Sub: 9, Create: 2, Version: 1},
		`key "b" is missing or differen`: {Key: []byte("b"), Mod: 5, Sub: 9},
		`key "a" is missing or differen`: {Key: []byte("a"), Mod: 4, Create: 2, Version: 2, Value: []byte("other")},
	} {
		source, c := newStandby(t, 1)
		n := c.nodes[0]
		b := n.n.engine.NewBatch()
		c.noError(errors.Join(b.Put(&planted), b.Commit(), b.Close()))
		if _, err := n.cutOver(1, func() { t.Error("the source was fenced") }); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %s", err, want)
		}
		source.put("still", "writable")
	}
}

func TestStandbyFlagOnOtherData(t *testing.T) {
	t.Parallel()
	for _, mode := range []func(*config.Config){singleGroupMode, splitAt("m")} {
		c := newCluster(t, 1, mode)
		n := c.nodes[0]
		c.start(n)
		n.put("k", "v")
		c.stop(n)
		n.cfg.Standby.Source = n.cfg.ListenClientURLs
		if err := n.tryStart(within(t)); !errors.Is(err, standby.ErrNotNew) {
			t.Fatal(err)
		}
		n.cfg.Standby.Source = nil
		if c.start(n); n.get("k") != "v" {
			t.Error("the key is gone")
		}
	}
}

func TestCutOverWithoutAQuorumReleasesTheSource(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	source, c := newStandby(t, 3)
	if event, err := c.nodes[0].cutOver(1, func() { c.stop(c.nodes[1:]...) }); err == nil {
		t.Fatal(event)
	}
	last := source.put("still", "writable")
	c.start(c.nodes[1:]...)
	if event, err := c.nodes[1].cutOver(2, func() {}); err != nil || event.Revision != last {
		t.Fatalf("%v, %v", event, err)
	}
}

func TestCutOverRefusesAKeyWithoutItsLease(t *testing.T) {
	t.Parallel()
	source, c := newStandby(t, 1)
	leases := pb.NewLeaseClient(source.conn)
	c.noError(second(leases.LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: 99, TTL: 600})))
	c.noError(second(source.kv.Put(within(t), &pb.PutRequest{Key: []byte("o"), Lease: 99})))
	// The put also updates the lease's record in another region, which may apply it after the response. A listing
	// waits for that.
	c.noError(second(leases.LeaseLeases(within(t), &pb.LeaseLeasesRequest{})))
	b := source.n.engine.NewBatch()
	c.noError(errors.Join(b.SetRecord(regionpb.LeaseKey(99), nil), b.Commit(), b.Close()))
	c.awaitStandby(8)
	if _, err := c.nodes[0].cutOver(1, func() { t.Error("the source was fenced") }); !strings.Contains(fmt.Sprint(err), `key "o" names lease 63`) {
		t.Fatal(err)
	}
}

func TestStandbyWithoutTheUsersRefusesReads(t *testing.T) {
	t.Parallel()
	source, c := newStandby(t, 1)
	read := func() error {
		return second(c.nodes[0].kv.Range(within(t), &pb.RangeRequest{Key: []byte("a"), Serializable: true}))
	}
	c.noError(read())
	// A download of the users that is still open when authentication is enabled could bring that change with it.
	source.addUsers(within(t))
	c.eventually("the standby has the users", func() bool {
		root, err := pb.NewAuthClient(c.nodes[0].conn).UserGet(within(t), &pb.AuthUserGetRequest{Name: "root"})
		return err == nil && len(root.Roles) > 0
	})
	c.noError(second(source.clientOf("").AuthEnable(within(t))))
	c.eventually("reads are refused", func() bool { return strings.Contains(fmt.Sprint(read()), "current users") })
	force := &standbypb.ForceRequest{DryRun: true}
	if _, err := standbypb.NewStandbyClient(c.nodes[0].conn).Force(within(t), force); !strings.Contains(fmt.Sprint(err), "cannot log in") {
		t.Fatal(err)
	}

	c.eventually("the refusal is recorded", func() bool { return c.nodes[0].n.standby.Report().State.UsersUnsafe })
	c.stop(c.nodes...)
	r, err := recovery.Prepare(within(t), recovery.Options{Dir: c.nodes[0].cfg.DataDir, Backup: filepath.Join(t.TempDir(), "backup")})
	c.noError(err)
	if c.noError(r.Close()); !strings.Contains(r.Plan.String(), "users are outdated") {
		t.Error(r.Plan.String())
	}
}

func TestStandbyPausesDuringItsOwnAlarm(t *testing.T) {
	t.Parallel()
	source, c := newStandby(t, 1)
	n := c.nodes[0]
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		c.noError(second(pb.NewMaintenanceClient(n.conn).Alarm(within(t), &pb.AlarmRequest{Action: action, MemberID: 9, Alarm: pb.AlarmType_NOSPACE})))
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	last := source.put("c", "1")
	c.eventually("the standby pauses or writes", func() bool { r := n.n.standby.Report(); return r.Problem != "" || r.Revision == last })
	if r := n.n.standby.Report(); r.Revision == last || !strings.Contains(r.Problem, "alarm disarm") {
		t.Fatal(r)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	c.awaitStandby(last)
}

func TestAlertsSeeAFailedStandby(t *testing.T) {
	t.Parallel()
	source, c := newStandby(t, 1)
	c.stop(c.nodes...)
	source.put("a", "2")
	c.noError(second(source.kv.Compact(within(t), &pb.CompactionRequest{Revision: source.put("a", "3")})))
	c.start(c.nodes...)
	c.awaitSeries(c.alertGroups(func(name string) bool { return name == "braid-standby" }), true)
}

func TestLostStandbyIsRecoveredToABackup(t *testing.T) {
	t.Parallel()
	_, c := newStandby(t, 3)
	c.stop(c.nodes...)
	o := recovery.Options{Dir: c.nodes[0].cfg.DataDir}
	if _, err := recovery.Prepare(within(t), o); !strings.Contains(fmt.Sprint(err), "--to-backup") {
		t.Fatal(err)
	}
	o.Backup = filepath.Join(t.TempDir(), "backup")
	r, err := recovery.Prepare(within(t), o)
	c.noError(err)
	c.noError(errors.Join(second(r.SaveBackup(within(t))), r.Close()))
	if res, err := restore.Run(within(t), o.Backup, t.TempDir(), restore.Options{}); err != nil || res.Keys != 2 {
		t.Fatalf("%+v, %v", res, err)
	}
}

func TestLeasesOutlastACorruptAlarm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("m"))
	n := c.nodes[0]
	c.start(n)
	leases := pb.NewLeaseClient(n.conn)
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		c.noError(second(pb.NewMaintenanceClient(n.conn).Alarm(within(t), &pb.AlarmRequest{Action: action, MemberID: 9, Alarm: pb.AlarmType_CORRUPT})))
	}
	for id, key := range []string{"a", "z"} { // whichever region has the records, one lease may span two
		c.noError(second(leases.LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: int64(id + 1), TTL: 3})))
		c.noError(second(n.kv.Put(within(t), &pb.PutRequest{Key: []byte(key), Lease: int64(id + 1)})))
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	want := n.all()
	c.eventually("the leases are long overdue", func() bool {
		resp, err := leases.LeaseTimeToLive(within(t), &pb.LeaseTimeToLiveRequest{ID: 2})
		c.noError(err)
		return resp.GrantedTTL == 0 || resp.TTL <= -2
	})
	if got := n.all(); got != want {
		t.Fatalf("%s, was %s", got, want)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	c.eventually("the leases have expired", func() bool { return strings.HasSuffix(n.all(), ":") })
}
