package standby

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	tc "braid/cmd/tests/testcluster"
)

// TestLostOutput interrupts a switch whose output has lost its reader, as Ctrl-C does to a pipeline, and as a closed
// terminal does with two hang-ups. The switch-back command writes output too, and is still running at the second signal.
func TestLostOutput(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP} {
		to, back, switched := newHook(t), newHook(t), filepath.Join(t.TempDir(), "switched")
		r, w, err := os.Pipe()
		tc.Must(t, err)
		cmd := tc.Bounds{Command: timeout}.Prepare(t, tc.Braid(t), "standby", "promote", "--yes",
			"--endpoints="+s.Nodes[0].ClientURL(), "--fence-timeout="+timeout.String(), "--switch-command="+to.script(),
			"--switch-back-command=echo switching back && "+back.script()+"; echo done >&2 && : >"+switched)
		cmd.Cmd.Stdout, cmd.Cmd.Stderr = w, w
		cmd.Start()
		tc.Must(t, w.Close())
		to.await(cmd)
		tc.Must(t, r.Close())
		back.await(cmd.Signal(sig))
		cmd.Signal(sig)
		back.exit(0)
		<-cmd.Exited
		if _, err := os.Stat(switched); err != nil || cmd.Cmd.ProcessState.ExitCode() != 1 {
			t.Fatalf("after %v the command ended with %v, and the switch back with %v", sig, cmd.Cmd.ProcessState, err)
		}
		to.checkEnded()
		s.checkSourceServes()
		s.checkNoAdvice()
	}
}

func (s *standby) checkNoAdvice() {
	s.T.Helper()
	if status := s.Braid("standby", "status").Succeeds(); strings.Contains(status, "next:") {
		s.T.Errorf("the clients are on the source, but the status is\n%s", status)
	}
}

// TestAdviceAfterKill kills the command during its switch. The standby must remember that, also across a restart.
func TestAdviceAfterKill(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	c := s.beginCutover()
	s.Braid("standby", "status").Succeeds(`next: .*braid standby abort`)
	c.Signal(os.Kill).Exits(-1)
	s.awaitPhase("following")
	s.crash(s.Nodes...)
	s.Braid("standby", "status").Succeeds(`next: .*--switch-back-command.*abort --switched-back`)
	s.Braid("standby", "abort").Succeeds("--switch-back-command")
	s.Braid("standby", "abort", "--switched-back").Succeeds()
	s.checkNoAdvice()
}

// TestSwitchEndsWithCommand checks that a switch cannot undo the operator's switch back after the command was killed,
// and that a daemon outlives the switch that started it.
func TestSwitchEndsWithCommand(t *testing.T) {
	inShort(t)
	s, to, daemon := startStandby(startSource(t, etcd, 1), 1), newHook(t), newHook(t)
	cmd := s.promote("--fence-timeout="+timeout.String(), "--switch-command=trap : TERM; kill 0; "+to.script())
	to.await(cmd)
	cmd.Signal(os.Kill).Exits(-1)
	to.checkEnded()
	s.awaitPhase("following")

	survived := filepath.Join(t.TempDir(), "survived")
	s.promote("--switch-command=wait; { " + daemon.script() + "; : >" + survived + "; } &").Succeeds()
	daemon.exit(0)
	bounds.Eventually(t, "waiting for the daemon", func(context.Context) error { return tc.ErrOf(os.Stat(survived)) })
}

func TestMissingSwitchCommand(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	s.promote("--dry-run", "--switch-command=no-such-switch braid").Fails("--switch-command.*no-such-switch")
	s.promoteNow("--dry-run", "--switch-back-command=no-such-switch etcd").Fails("--switch-back-command.*no-such-switch")
	s.checkSourceServes()
	undo := filepath.Join(t.TempDir(), "undo")
	s.promote("--switch-command=echo true >"+undo+" && chmod +x "+undo, "--switch-back-command="+undo).Succeeds("WARNING: --switch-back-command")
}

// TestDoctorOnFencedSource also gives the source an alarm of its own, whose usual remedy would lift the fence.
func TestDoctorOnFencedSource(t *testing.T) {
	inShort(t)
	source := startSource(t, braid, 1)
	source.put("a", "")
	startStandby(source, 1).promoteNow().Succeeds()
	source.alarm(pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{MemberID: source.get("a").Header.MemberId, Alarm: pb.AlarmType_NOSPACE})
	doctor := bounds.Run(t, tc.Braid(t), "doctor", "--endpoints="+source.Nodes[0].ClientURL(), "--command-timeout=1m")
	doctor.Wait()
	if out := doctor.Output(); strings.Contains(out, "alarm disarm") || !strings.Contains(out, "fenced") || !strings.Contains(out, "do not lift") {
		t.Error(doctor)
	}
}
