package applications

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/install"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	//go:embed testdata/npm/package.json
	npmPackage []byte
	//go:embed testdata/npm/package-lock.json
	npmLock []byte
)

// npmReport is a line of a script's output.
type npmReport struct {
	Kind, Key string
	Rev       int64
	Member    uint64 `json:",string"`
}

// npmScript is a program of testdata/npm, which uses the package etcd3.
type npmScript struct{ *tc.Command }

func startNPM(t *testing.T, c cluster, script string, args ...string) npmScript {
	dir := tc.Value(install.Cached("npm-etcd3", install.NPM{Package: npmPackage, Lock: npmLock}))(t)
	cmd := bounds.Prepare(t, "node", append([]string{filepath.Join("testdata", "npm", script), strings.Join(tc.URLs(c.Nodes...), ",")}, args...)...)
	cmd.Cmd.Env = append(cmd.Cmd.Env, "NODE_PATH="+filepath.Join(dir, "node_modules"), "CREDENTIALS="+string(tc.Value(json.Marshal(c.Credentials()))(t)))
	t.Cleanup(func() {
		if t.Failed() {
			c.WriteFile(script+".log", []byte(cmd.Output()))
		}
	})
	return npmScript{cmd.Start()}
}

// reports returns the complete lines of some kinds so far.
func (s npmScript) reports(kinds ...string) (reports []npmReport) {
	if s.Done() {
		s.T.Fatalf("the script ended: %s", s.Stderr())
	}
	for line := range strings.Lines(s.Stdout()) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		if report := tc.Parse[npmReport](s.T, line); slices.Contains(kinds, report.Kind) {
			reports = append(reports, report)
		}
	}
	return reports
}

// await returns the reports of a kind once there are at least so many.
func (s npmScript) await(kind string, count int, when string) (reports []npmReport) {
	s.T.Helper()
	bounds.Eventually(s.T, fmt.Sprintf("waiting for %q %s", kind, when), func(context.Context) error {
		reports = s.reports(kind)
		if len(reports) < count {
			return fmt.Errorf("%d of %d", len(reports), count)
		}
		return nil
	})
	return reports
}

// awaitEvents returns the watch's events once one has reached a revision.
func (s npmScript) awaitEvents(revision int64) (events []tc.Event) {
	s.T.Helper()
	bounds.Eventually(s.T, "the script's watch", func(context.Context) error {
		events = nil
		for _, report := range s.reports("event") {
			events = append(events, tc.Event{Key: report.Key, Rev: report.Rev})
		}
		if len(events) == 0 || events[len(events)-1].Rev < revision {
			return fmt.Errorf("it has %d events, and none at revision %d", len(events), revision)
		}
		return nil
	})
	return events
}

// After a reconnection, etcd3 watches from the revision after the last response's header.
func TestNPMCatchesUpThroughNodeFailure(t *testing.T) {
	onStores(t, tlsAndPassword, backlogBoundaries, func(t *testing.T, c cluster) {
		// The backlog exceeds the connection's flow control window, and fits the client's message limit of 4 MiB.
		want := putBacklog(t, c.KV(), 100, 30_000)
		script := startNPM(t, c, "catchup.js", backlogPrefix, fmt.Sprint(want[0]))
		serving := c.member(script.await("blocked", 1, "after the first response")[0].Member)
		c.KillNodes(serving)
		script.Type("")
		script.await("connected", 2, "after the kill")
		c.StartNodes(serving)
		c.awaitReads()
		last := putLast(t, c.KV())
		checkRevisions(t, "etcd3", script.awaitEvents(last), append(want, last))
	})
}

func (c cluster) member(id uint64) *proc.Node {
	for _, n := range c.Nodes {
		if tc.Value(c.MemberStatus(bounds.Context(c.T), n))(c.T).Header.MemberId == id {
			return n
		}
	}
	c.T.Fatalf("no node is the member %x", id)
	return nil
}

func TestNPMLocksThroughNodeFailures(t *testing.T) {
	onStores(t, tlsAndPassword, []string{"data/b", "data/c", "lock"}, func(t *testing.T, c cluster) {
		c.needLastingTokens()
		script := startNPM(t, c, "locks.js", "lock", fmt.Sprint(leaseSeconds), "data/a", "data/b", "data/c")
		c.killInTurn(func(when string) {
			written := script.await("written", len(script.reports("written"))+stepWrites, when)
			// On any store, etcd3 skips its backlog if it is disconnected between a watch's creation and its first events.
			script.awaitEvents(written[len(written)-1].Rev)
		})
		script.Type("")
		script.await("stopped", 1, "at the end")
		script.await("contended", 1, "at any time")
		tc.Must(t, checkOneHolder(script.reports("locked", "unlocking")))

		history := c.history(prefixSpan("data/"))
		for _, written := range script.reports("written") {
			if !slices.ContainsFunc(history, func(e tc.Event) bool { return e.Key == written.Key && e.Value == e.Key && e.Rev == written.Rev }) {
				t.Errorf("the acknowledged write of %q at revision %d is lost", written.Key, written.Rev)
			}
		}
		var want []int64
		for _, e := range history {
			want = append(want, e.Rev)
		}
		checkRevisions(t, "etcd3", script.awaitEvents(want[len(want)-1]), want)
	})
}

// checkOneHolder takes the reports of one process, which are in the order of real time.
func checkOneHolder(reports []npmReport) (err error) {
	for i := 1; i < len(reports); i++ {
		if reports[i-1].Kind == "locked" && reports[i].Kind == "locked" {
			err = errors.Join(err, fmt.Errorf("the writers of %q and %q held the lock together", reports[i-1].Key, reports[i].Key))
		}
	}
	return err
}
