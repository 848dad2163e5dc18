package standby

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// startMove returns a standby with writers on both sides.
func startMove(t *testing.T, p program, sourceSize, standbySize int) (*standby, *writers) {
	t.Helper()
	source := startSource(t, p, sourceSize)
	source.put("a", "")
	s := startStandby(source, standbySize)
	return s, s.startWriters()
}

// TestNothingChanges runs the commands that must leave both clusters as they are.
func TestNothingChanges(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("a", "", withLease(source, 10_000))
	s := startStandby(source, 1)
	want := source.record()
	to := newHook(t).exit(0)
	switchCommand := "--switch-command=" + to.script()
	s.promote("--dry-run", switchCommand).Succeeds()
	s.Braid("standby", "promote", switchCommand).Fails("not confirmed")
	s.promote("--force").Fails("source is running")
	if to.started() {
		t.Error("the switch command was run")
	}
	s.checkEqual(want)
	tc.Must(t, randomhistory.Diff(want, source.record()))
	s.checkMode("single-group")
	s.checkSourceServes()

	// A fence, however short, would refuse one of these writes.
	client := source.KV()
	stop := repeat(t, func(ctx context.Context) error { return tc.ErrOf(client.Put(ctx, "a", "")) })
	s.promote("--dry-run", switchCommand).Succeeds()
	stop()
}

// TestAbort ends cut-overs in each way that the command survives, and then completes one.
func TestAbort(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		s, w := startMove(t, p, 1, 1)
		c := s.beginCutover()
		s.source.checkFenced()
		s.awaitPhase("cutover")
		c.to.exit(3)
		c.checkAborted("exit status 3")
		w.checkOnlySource()

		c = s.beginCutover()
		c.Signal(os.Interrupt)
		c.checkAborted("interrupt")
		w.checkOnlySource()

		s.beginCutover("--fence-timeout=5s").checkAborted("fence timeout")
		w.checkOnlySource()

		s.promoteNow().Succeeds()
		w.checkMoved()
		s.promoteNow().Succeeds() // as after a lost response
		s.Braid("standby", "abort").Fails("promoted")
		s.checkPromoted()
	})
}

// TestKilledCommand kills the command while the source is fenced. Both abort and promote must take over.
func TestKilledCommand(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		s, w := startMove(t, p, 1, 1)
		s.beginCutover().Signal(os.Kill).Exits(-1)
		s.Braid("standby", "abort").Succeeds()
		w.checkOnlySource()
		s.Braid("standby", "abort").Succeeds()

		s.beginCutover().Signal(os.Kill).Exits(-1)
		s.promoteNow().Succeeds()
		w.checkMoved()
	})
}

// TestAbortOvertakes aborts a cut-over whose command only seemed to be gone, and lets that command continue.
func TestAbortOvertakes(t *testing.T) {
	inLong(t)
	s, w := startMove(t, etcd, 1, 1)
	c := s.beginCutover()
	c.Signal(syscall.SIGSTOP)
	s.Braid("standby", "abort").Succeeds()
	w.checkOnlySource()
	c.to.exit(0)
	c.Signal(syscall.SIGCONT)
	c.checkAborted()
	w.checkOnlySource()

	// Its failure must not lift the fence of a later cut-over either, nor send clients back to the source.
	stale := s.beginCutover()
	stale.Signal(syscall.SIGSTOP)
	s.Braid("standby", "abort").Succeeds()
	s.promoteNow().Succeeds()
	stale.to.exit(1)
	stale.Signal(syscall.SIGCONT).Wait()
	if t.Log(stale.Command); stale.back.started() {
		t.Error("clients were switched back to the source after the promotion")
	}
	w.checkMoved()
}

// TestTwoPromotes lets one of two commands fail its switch while the other completes.
func TestTwoPromotes(t *testing.T) {
	t.Parallel()
	for name, statuses := range map[string][2]int{"first fails": {1, 0}, "second fails": {0, 1}, "neither fails": {0, 0}} {
		for _, together := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s together=%t", name, together), func(t *testing.T) {
				inLong(t)
				s, w := startMove(t, etcd, 1, 1)
				reach := func(c cutover) {
					tc.Must(t, proc.Poll(bounds.Context(t), 20*time.Millisecond, func() (bool, error) { return c.to.started() || c.Done(), nil }))
				}
				first := s.startCutover()
				if !together {
					reach(first)
				}
				both := []cutover{first, s.startCutover()}
				reach(both[0])
				reach(both[1])
				succeeded := false
				for i, c := range both {
					c.to.exit(statuses[i])
				}
				for _, c := range both {
					succeeded = c.Wait() == 0 || succeeded
					t.Log(c.Command)
				}
				if !succeeded {
					w.checkOnlySource()
					s.promoteNow().Succeeds()
				} else if both[0].back.started() || both[1].back.started() {
					t.Error("clients were switched back to the source, and the standby was promoted")
				}
				w.checkMoved()
			})
		}
	}
}

// TestBrokenFence changes the source while it is fenced, in the ways that an alarm does not prevent.
func TestBrokenFence(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		s, w := startMove(t, p, 1, 1)
		source := s.source
		lifted := func(change func()) {
			fence := source.disarm()
			change()
			slices.SortFunc(fence, func(a, b *pb.AlarmMember) int { return int(a.Alarm - b.Alarm) }) // etcd 3.5 obeys the last
			for _, a := range fence {
				source.alarm(pb.AlarmRequest_ACTIVATE, a)
			}
		}
		for _, breach := range []struct {
			message string
			commit  func()
		}{
			{"users or roles have changed", func() { tc.Must(t, tc.ErrOf(source.KV().UserAdd(bounds.Context(t), "ann", "first"))) }},
			{"was disarmed", func() { source.disarm() }},
			{"despite the fence", func() { lifted(func() { source.put("/unfenced", "") }) }},
		} {
			c := s.beginCutover()
			breach.commit()
			c.to.exit(0)
			c.checkAborted(breach.message)
			w.checkOnlySource()
		}
		s.promoteNow().Succeeds()
		w.checkMoved()
		tc.Must(t, tc.ErrOf(s.KV().UserGet(bounds.Context(t), "ann")))
	})
}

// TestForeignAlarm checks that an abort disarms only its own alarm.
func TestForeignAlarm(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		s := startStandby(source, 1)
		member := source.get("a").Header.MemberId
		for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
			foreign := &pb.AlarmMember{MemberID: member, Alarm: kind}
			checkStays := func() {
				t.Helper()
				if alarms := source.alarms(); len(alarms) != 1 || alarms[0].MemberID != member || alarms[0].Alarm != kind {
					t.Fatalf("the source has the alarms %v, want only %v", alarms, foreign)
				}
			}
			c := s.beginCutover()
			source.alarm(pb.AlarmRequest_ACTIVATE, foreign)
			c.to.exit(1)
			c.checkAborted()
			checkStays()
			s.promote("--switch-command=false").Fails()
			s.Braid("standby", "abort").Succeeds()
			checkStays()
			source.alarm(pb.AlarmRequest_DEACTIVATE, foreign)
			s.checkSourceServes()
		}
	})
}

// TestFullSource moves away from an etcd that is out of space. It must stay fenced when that alarm is disarmed.
func TestFullSource(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		full := &pb.AlarmMember{MemberID: source.get("a").Header.MemberId, Alarm: pb.AlarmType_NOSPACE}
		source.alarm(pb.AlarmRequest_ACTIVATE, full)
		s := startStandby(source, 1)
		s.promoteNow().Succeeds()
		s.checkPromoted()
		if !slices.ContainsFunc(source.alarms(), func(a *pb.AlarmMember) bool { return a.MemberID == full.MemberID }) {
			t.Error("the source's own alarm is gone")
		}
		source.alarm(pb.AlarmRequest_DEACTIVATE, full)
		source.checkFenced()
	})
}

// TestQuotaDuringFence sends a fenced source a put above its quota. On etcd 3.5 a new NOSPACE alarm replaces the
// CORRUPT alarm, and lets deletions pass.
func TestQuotaDuringFence(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 1, "--quota-backend-bytes=1048576")
		source.put("a", "")
		s := startStandby(source, 1)
		checkHolds := func() {
			t.Helper()
			if _, err := source.KV().Put(bounds.Context(t), "large", strings.Repeat("x", 1<<20+1)); err == nil {
				t.Fatal("the source took a put above its quota")
			}
			if _, err := source.KV().Delete(bounds.Context(t), "a"); !errors.Is(err, rpctypes.ErrCorrupt) {
				t.Fatalf("a deletion on the fenced source returned %v", err)
			}
		}
		c := s.beginCutover()
		checkHolds()
		c.to.exit(1)
		c.checkAborted()
		for _, a := range source.disarm() {
			if a.Alarm != pb.AlarmType_NOSPACE || a.MemberID != source.get("a").Header.MemberId {
				t.Errorf("the abort left the alarm %v", a)
			}
		}
		s.checkSourceServes()
		s.promoteNow().Succeeds()
		checkHolds()
	})
}

// TestTwoStandbys checks that one standby's cut-over cannot rely on, or lift, the fence of another.
func TestTwoStandbys(t *testing.T) {
	inShort(t)
	s, w := startMove(t, etcd, 1, 1)
	other := startStandby(s.source, 1)
	s.promoteNow().Succeeds()
	other.promoteNow().Fails("did not raise")
	other.Braid("standby", "abort").Succeeds()
	other.checkReadOnly()
	w.checkMoved()
}

// TestTwoStandbysAtOnce confirms the cut-overs of two standbys together, so that neither sees a fence beforehand.
func TestTwoStandbysAtOnce(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("a", "")
	standbys := []*standby{startStandby(source, 1), startStandby(source, 1)}
	var commands []*tc.Command
	for _, s := range standbys {
		commands = append(commands, s.Braid("standby", "promote", "--switch-command=true").AwaitOutput("to continue"))
	}
	tc.Must(t, source.Nodes[0].Pause())
	for _, cmd := range commands {
		cmd.Type("yes")
	}
	tc.Must(t, proc.Wait(t.Context(), 300*time.Millisecond))
	tc.Must(t, source.Nodes[0].Resume())
	if commands[0].Wait() == 0 && commands[1].Wait() == 0 {
		t.Fatalf("both standbys were promoted:\n%s\n%s", commands[0], commands[1])
	}
}
