package standby

import (
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// crashes are kills during a cut-over. Each returns the nodes that it left stopped.
var crashes = map[string]func(*standby) []*proc.Node{
	"standby leader": func(s *standby) []*proc.Node { n := s.Leader(); s.KillNodes(n); return []*proc.Node{n} },
	"standby":        func(s *standby) []*proc.Node { s.crash(s.Nodes...); return nil },
	"source leader":  func(s *standby) []*proc.Node { n := s.source.Leader(); s.source.KillNodes(n); return []*proc.Node{n} },
	"source member":  func(s *standby) []*proc.Node { s.source.KillNodes(s.source.Nodes[0]); return s.source.Nodes[:1] },
	"source":         func(s *standby) []*proc.Node { s.source.crash(s.source.Nodes...); return nil },
}

// finishAfterCrash accepts either outcome of a cut-over that met a crash, if the command reports it truly.
func finishAfterCrash(s *standby, w *writers, c cutover, stopped []*proc.Node) {
	s.T.Helper()
	status := c.Wait()
	s.T.Logf("exit status %d: %s", status, c.Command)
	for _, n := range stopped {
		tc.Must(s.T, n.Start(bounds.Context(s.T)))
	}
	if status != 0 {
		if s.awaitPhase("following", "cutover", "promoted").Phase != "promoted" {
			s.completeAbort(c)
			w.checkOnlySource()
		} else if c.back.started() {
			s.T.Error("clients were switched back to the source of a promoted cluster")
		}
		s.promoteNow().Succeeds()
	}
	s.checkMode("multi-group")
	w.checkMoved()
}

// completeAbort does an operator's part after a command that could not reach the standby to abort.
func (s *standby) completeAbort(c cutover) bool {
	s.T.Helper()
	unknown := strings.Contains(c.Output(), "outcome is unknown")
	if !unknown && !strings.Contains(c.Output(), "has not recorded the abort") {
		return false
	}
	if unknown && c.back.started() {
		s.T.Error("clients were switched back, although the standby might have been promoted")
	}
	s.Braid("standby", "abort").Succeeds()
	return true
}

// TestCrashInSwitch kills members while the switch command runs, which then succeeds or fails.
func TestCrashInSwitch(t *testing.T) {
	t.Parallel()
	for name, crash := range crashes {
		t.Run(name, func(t *testing.T) {
			if name == "standby leader" {
				inShort(t)
			} else {
				inLong(t)
			}
			s, w := startMove(t, etcd, 3, 3)
			c := s.beginCutover()
			stopped := crash(s)
			c.to.exit(1)
			if c.Fails(); !s.completeAbort(c) {
				c.checkAborted()
			} else if name != "standby" {
				t.Error("the command could not abort, although the standby had a quorum")
			}
			w.checkOnlySource()
			for _, n := range stopped {
				tc.Must(t, n.Start(bounds.Context(t)))
			}

			c = s.beginCutover()
			stopped = crash(s)
			c.to.exit(0)
			finishAfterCrash(s, w, c, stopped)
		})
	}
}

// TestCrashAtRandom kills members, or the command, a random moment after the fence or the switch.
func TestCrashAtRandom(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"standby leader", "standby", "source leader", "command"} {
		for j, after := range []string{"fence", "switch"} {
			t.Run(name+" after "+after, func(t *testing.T) {
				inLong(t)
				rng := rand.New(rand.NewPCG(*seed, uint64(2*i+j)))
				s, w := startMove(t, etcd, 3, 3)
				c := s.startCutover()
				if after == "switch" {
					c.to.await(c.Command)
				}
				c.to.exit(0)
				ctx := bounds.Context(t)
				tc.Must(t, proc.Poll(ctx, 2*time.Millisecond, func() (bool, error) {
					status, err := s.source.MemberStatus(ctx, s.source.Nodes[0])
					return len(status.GetErrors()) > 0 || c.Done(), err
				}))
				tc.Must(t, proc.Wait(ctx, time.Duration(rng.IntN(120))*time.Millisecond))
				if name != "command" {
					finishAfterCrash(s, w, c, crashes[name](s))
					return
				}
				c.Signal(os.Kill).Wait()
				s.promoteNow().Succeeds()
				s.checkMode("multi-group")
				w.checkMoved()
			})
		}
	}
}

// TestQuorumLostInSwitch checks that a standby without a quorum does not keep the source fenced.
func TestQuorumLostInSwitch(t *testing.T) {
	inLong(t)
	s, w := startMove(t, etcd, 1, 3)
	c := s.beginCutover()
	lost := s.Nodes[1:] // the first endpoint runs the cut-over
	s.KillNodes(lost...)
	c.to.exit(1)
	w.awaitWrite(&w.onSource)
	s.StartNodes(lost...)
	c.checkAborted("accepts writes again")
	s.completeAbort(c)
	w.checkOnlySource()
	s.promoteNow().Succeeds()
	w.checkMoved()
}

// TestAbandonedCutover loses both the command and the standby. The restarted standby must lift the fence by itself.
func TestAbandonedCutover(t *testing.T) {
	inLong(t)
	s, w := startMove(t, etcd, 1, 1)
	c := s.beginCutover("--fence-timeout=10s")
	s.KillNodes(s.Nodes...)
	c.Signal(os.Kill).Wait()
	s.source.checkFenced()
	s.StartAll()
	w.awaitWrite(&w.onSource)
	w.checkOnlySource()
	s.promoteNow().Succeeds()
	w.checkMoved()
}

// TestPausedMember pauses the member that runs a cut-over until the others have aborted it. It then finds the command's
// request to promote.
func TestPausedMember(t *testing.T) {
	inLong(t)
	s, w := startMove(t, etcd, 1, 3)
	n := s.Leader()
	c := s.beginCutover("--fence-timeout=10s", "--endpoints="+n.ClientURL())
	tc.Must(t, n.Pause())
	c.to.exit(0)
	w.awaitWrite(&w.onSource)
	tc.Must(t, n.Resume())
	c.checkAborted()
	w.checkOnlySource()
	s.promoteNow().Succeeds()
	w.checkMoved()
}
