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
	s.promote("--dry-run", switchCommand).succeeds()
	s.run("standby", "promote", switchCommand).fails("not confirmed")
	s.promote("--force").fails("source is running")
	if to.started() {
		t.Error("the switch command was run")
	}
	s.checkEqual(want)
	must(t, randomhistory.Diff(want, source.record()))
	s.checkMode("single-group")
	s.checkSourceServes()

	// A fence, however short, would refuse one of these writes.
	client := source.kv()
	stop := repeat(t, func(ctx context.Context) error { return errOf(client.Put(ctx, "a", "")) })
	s.promote("--dry-run", switchCommand).succeeds()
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
		c.signal(os.Interrupt)
		c.checkAborted("interrupt")
		w.checkOnlySource()

		s.beginCutover("--fence-timeout=5s").checkAborted("fence timeout")
		w.checkOnlySource()

		s.promoteNow().succeeds()
		w.checkMoved()
		s.promoteNow().succeeds() // as after a lost response
		s.run("standby", "abort").fails("promoted")
		s.checkPromoted()
	})
}

// TestKilledCommand kills the command while the source is fenced. Both abort and promote must take over.
func TestKilledCommand(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		s, w := startMove(t, p, 1, 1)
		s.beginCutover().signal(os.Kill).exits(-1)
		s.run("standby", "abort").succeeds()
		w.checkOnlySource()
		s.run("standby", "abort").succeeds()

		s.beginCutover().signal(os.Kill).exits(-1)
		s.promoteNow().succeeds()
		w.checkMoved()
	})
}

// TestAbortOvertakes aborts a cut-over whose command only seemed to be gone, and lets that command continue.
func TestAbortOvertakes(t *testing.T) {
	inLong(t)
	s, w := startMove(t, etcd, 1, 1)
	c := s.beginCutover()
	c.signal(syscall.SIGSTOP)
	s.run("standby", "abort").succeeds()
	w.checkOnlySource()
	c.to.exit(0)
	c.signal(syscall.SIGCONT)
	c.checkAborted()
	w.checkOnlySource()

	// Its failure must not lift the fence of a later cut-over either, nor send clients back to the source.
	stale := s.beginCutover()
	stale.signal(syscall.SIGSTOP)
	s.run("standby", "abort").succeeds()
	s.promoteNow().succeeds()
	stale.to.exit(1)
	stale.signal(syscall.SIGCONT).wait()
	if t.Log(stale.command); stale.back.started() {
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
					must(t, proc.Poll(bounded(t), 20*time.Millisecond, func() (bool, error) { return c.to.started() || c.done(), nil }))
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
					succeeded = c.wait() == 0 || succeeded
					t.Log(c.command)
				}
				if !succeeded {
					w.checkOnlySource()
					s.promoteNow().succeeds()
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
			{"users or roles have changed", func() { must(t, errOf(source.kv().UserAdd(bounded(t), "ann", "first"))) }},
			{"was disarmed", func() { source.disarm() }},
			{"despite the fence", func() { lifted(func() { source.put("/unfenced", "") }) }},
		} {
			c := s.beginCutover()
			breach.commit()
			c.to.exit(0)
			c.checkAborted(breach.message)
			w.checkOnlySource()
		}
		s.promoteNow().succeeds()
		w.checkMoved()
		must(t, errOf(s.kv().UserGet(bounded(t), "ann")))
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
			s.promote("--switch-command=false").fails()
			s.run("standby", "abort").succeeds()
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
		s.promoteNow().succeeds()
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
			if _, err := source.kv().Put(bounded(t), "large", strings.Repeat("x", 1<<20+1)); err == nil {
				t.Fatal("the source took a put above its quota")
			}
			if _, err := source.kv().Delete(bounded(t), "a"); !errors.Is(err, rpctypes.ErrCorrupt) {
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
		s.promoteNow().succeeds()
		checkHolds()
	})
}

// TestTwoStandbys checks that one standby's cut-over cannot rely on, or lift, the fence of another.
func TestTwoStandbys(t *testing.T) {
	inShort(t)
	s, w := startMove(t, etcd, 1, 1)
	other := startStandby(s.source, 1)
	s.promoteNow().succeeds()
	other.promoteNow().fails("did not raise")
	other.run("standby", "abort").succeeds()
	other.checkReadOnly()
	w.checkMoved()
}

// TestTwoStandbysAtOnce confirms the cut-overs of two standbys together, so that neither sees a fence beforehand.
func TestTwoStandbysAtOnce(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("a", "")
	standbys := []*standby{startStandby(source, 1), startStandby(source, 1)}
	var commands []*command
	for _, s := range standbys {
		commands = append(commands, s.run("standby", "promote", "--switch-command=true").awaitOutput("to continue"))
	}
	must(t, source.Nodes[0].Pause())
	for _, cmd := range commands {
		must(t, errOf(fmt.Fprintln(cmd.stdin, "yes")))
	}
	must(t, proc.Wait(t.Context(), 300*time.Millisecond))
	must(t, source.Nodes[0].Resume())
	if commands[0].wait() == 0 && commands[1].wait() == 0 {
		t.Fatalf("both standbys were promoted:\n%s\n%s", commands[0], commands[1])
	}
}
