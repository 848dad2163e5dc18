package standby

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

const root = "root:" + randomhistory.RootPassword

// standby is a cluster that follows a source, or did.
type standby struct {
	*cluster
	source *cluster
	// since is the revision of a Braid source's snapshot, which has no history.
	since int64
}

// newStandby prepares a standby. A flag in args replaces the default of the same name.
func newStandby(source *cluster, size int, args ...string) *standby {
	source.T.Helper()
	args = tc.WithDefaults(args, "--standby-of="+strings.Join(tc.URLs(source.Nodes...), ","), "--standby-user="+root)
	return &standby{cluster: newCluster(source.T, "standby", program{bin: etcdbin.Braid}, size, args...), source: source}
}

// startStandby returns a standby that has loaded the source.
func startStandby(source *cluster, size int, args ...string) *standby {
	source.T.Helper()
	s := newStandby(source, size, args...)
	s.load()
	return s
}

// load starts the members, and waits until they follow.
func (s *standby) load() {
	s.T.Helper()
	s.StartAll()
	s.awaitPhase("following")
	if s.source.program.name != braid.name {
		return
	}
	ctx, cancel := context.WithCancel(bounds.Context(s.T))
	defer cancel()
	s.get("a")
	if s.since = (<-s.KV().Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1))).CompactRevision; s.since == 0 {
		s.T.Fatal("the standby claims to have history that Braid's snapshot lacks")
	}
}

// dropFlags makes the next start one without the standby's flags.
func (s *standby) dropFlags() {
	for _, n := range s.Nodes {
		n.Args = slices.DeleteFunc(slices.Clone(n.Args), func(arg string) bool { return strings.HasPrefix(arg, "--standby-") })
	}
}

type report = tc.StandbyStatus

func (s *standby) await(what string, ok func(report) bool) (r report) {
	s.T.Helper()
	bounds.Eventually(s.T, "waiting for "+what, func(context.Context) (err error) {
		s.T.Helper()
		for _, n := range s.Running() {
			tc.Must(s.T, n.CheckRunning())
		}
		if r, err = s.StandbyStatus(); err != nil || ok(r) {
			return err
		}
		if r.Phase == "failed" {
			s.T.Fatalf("waiting for %s: %+v", what, r)
		}
		return fmt.Errorf("the status is %+v", r)
	})
	return r
}

func (s *standby) awaitPhase(phases ...string) report {
	s.T.Helper()
	return s.await("the phase "+strings.Join(phases, " or "), func(r report) bool { return slices.Contains(phases, r.Phase) })
}

func (s *standby) awaitProblem(pattern string) report {
	s.T.Helper()
	return s.await("the problem "+pattern, func(r report) bool { return regexp.MustCompile(pattern).MatchString(r.Problem) })
}

// catchUp waits until every running member has the revision that the source has now.
func (s *standby) catchUp() (rev int64) {
	s.T.Helper()
	rev = s.source.sync()
	s.await(fmt.Sprint("revision ", rev), func(r report) bool { return r.Revision >= rev && r.UsersCurrent })
	for _, n := range s.Running() {
		bounds.Eventually(s.T, fmt.Sprintf("revision %d on %s", rev, n.Name), func(ctx context.Context) error {
			resp, err := s.Client(n).Get(ctx, "a", clientv3.WithSerializable())
			if err == nil && resp.Header.Revision < rev {
				err = fmt.Errorf("it has revision %d", resp.Header.Revision)
			}
			return err
		})
	}
	return rev
}

// checkEqual compares every running member with a recording of the source.
func (s *standby) checkEqual(want randomhistory.Recording) {
	s.T.Helper()
	want = want.Since(s.since)
	if s.await("a status", func(report) bool { return true }).Phase != "promoted" {
		want = want.WithoutTTLs()
	}
	for _, n := range s.Running() {
		if err := randomhistory.Await(bounds.Context(s.T), want, s.Client(n)); err != nil {
			r, statusErr := s.StandbyStatus()
			s.T.Fatalf("%s, with -seed %d: %v\nstatus: %+v", n.Name, *seed, errors.Join(err, statusErr), r)
		}
	}
	s.T.Logf("equal on %d members: %s", len(s.Running()), want.Summary())
}

// checkReadOnly checks that every member refuses what only the source can promise.
func (s *standby) checkReadOnly() {
	s.T.Helper()
	for _, n := range s.Running() {
		c := s.Client(n)
		for name, request := range map[string]func(context.Context) error{
			"put":    func(ctx context.Context) error { return tc.ErrOf(c.Put(ctx, "/refused", "")) },
			"delete": func(ctx context.Context) error { return tc.ErrOf(c.Delete(ctx, "", clientv3.WithPrefix())) },
			"transaction": func(ctx context.Context) error {
				return tc.ErrOf(c.Txn(ctx).Then(clientv3.OpPut("/refused", "")).Commit())
			},
			"linearizable read": func(ctx context.Context) error { return tc.ErrOf(c.Get(ctx, "a")) },
			"compaction":        func(ctx context.Context) error { return tc.ErrOf(c.Compact(ctx, s.get("a").Header.Revision)) },
			"grant":             func(ctx context.Context) error { return tc.ErrOf(c.Grant(ctx, 1000)) },
			"revocation":        func(ctx context.Context) error { return tc.ErrOf(c.Revoke(ctx, 1)) },
			"new role":          func(ctx context.Context) error { return tc.ErrOf(c.RoleAdd(ctx, "refused")) },
			"auth switch":       func(ctx context.Context) error { return tc.ErrOf(c.AuthDisable(ctx)) },
		} {
			if err := request(bounds.Context(s.T)); err == nil || !strings.Contains(err.Error(), "standby") {
				s.T.Fatalf("a %s on %s returned %v, want a refusal that names the standby", name, n.Name, err)
			}
		}
		// A renewal waits for a promotion. An answer, even that the lease is unknown, would be a promise.
		if _, err := c.KeepAliveOnce(tc.Within(s.T, 200*time.Millisecond), 1); !randomhistory.Unavailable(err) {
			s.T.Fatalf("a renewal on %s returned %v, want no answer", n.Name, err)
		}
	}
}

// checkSourceServes checks the state after a cut-over that did not happen.
func (s *standby) checkSourceServes() {
	s.T.Helper()
	if alarms := s.source.alarms(); len(alarms) > 0 {
		s.T.Fatalf("the source still has the alarms %v", alarms)
	}
	s.source.put("/serves", "")
	s.awaitPhase("following")
	s.catchUp()
	s.checkReadOnly()
}

// checkPromoted checks that the standby takes writes, and that the source does not.
func (s *standby) checkPromoted() {
	s.T.Helper()
	s.awaitPhase("promoted")
	s.put("/promoted", "")
	if alarms := s.alarms(); len(alarms) > 0 {
		s.T.Errorf("the promoted cluster has the alarms %v", alarms)
	}
	s.source.checkFenced()
}

func (c *cluster) checkFenced() {
	c.T.Helper()
	for _, n := range c.Running() {
		bounds.Eventually(c.T, "the fence on "+n.Name, func(ctx context.Context) error {
			_, err := c.Client(n).Put(ctx, "/fenced", "")
			if err == nil {
				c.T.Fatalf("%s of the source took a write", n.Name)
			} else if errors.Is(err, rpctypes.ErrCorrupt) {
				return nil
			}
			return err
		})
	}
}

func (s *standby) checkMode(want string) {
	s.T.Helper()
	var pd struct{ Mode string }
	tc.Must(s.T, json.Unmarshal([]byte(s.Braid("pd", "status", "-o", "json", "--command-timeout=1m").Succeeds()), &pd))
	if pd.Mode != want {
		s.T.Fatalf("the mode is %q, want %q", pd.Mode, want)
	}
}

// checkLogsLack checks that a secret is in no member's log.
func (s *standby) checkLogsLack(secret string) {
	s.T.Helper()
	for _, n := range s.Nodes {
		log, err := os.ReadFile(n.LogPath())
		tc.Must(s.T, err)
		if strings.Contains(string(log), secret) {
			s.T.Errorf("%s contains %q", n.LogPath(), secret)
		}
	}
}

// history returns a generator for a source that has root, since the generator switches authentication on.
func (c *cluster) history() *randomhistory.Generator {
	c.T.Helper()
	c.enableAuth()
	g := randomhistory.New(c.Dial(c.Nodes...), *seed)
	g.Faults = true // a busy machine causes elections in any test
	return g
}

// compactLimit returns the revision that the standby has stored, or 0 if it cannot tell.
func (s *standby) compactLimit() func() int64 {
	client := s.Dial(s.Nodes...)
	return func() int64 {
		ctx, cancel := context.WithTimeout(s.T.Context(), probeTimeout)
		defer cancel()
		resp, err := client.Get(ctx, "a", clientv3.WithSerializable())
		if err != nil {
			return 0
		}
		return resp.Header.Revision
	}
}
