package standby

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestLostOutput interrupts a switch whose output has lost its reader, as Ctrl-C does to a pipeline, and as a closed
// terminal does with two hang-ups. The switch-back command writes output too, and is still running at the second signal.
func TestLostOutput(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	bin, err := braidBin()
	must(t, err)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP} {
		to, back, switched := newHook(t), newHook(t), filepath.Join(t.TempDir(), "switched")
		r, w, err := os.Pipe()
		must(t, err)
		cmd := &command{t: t, dir: t.TempDir(), exited: make(chan struct{}), Cmd: exec.CommandContext(bounded(t), bin, "standby", "promote", "--yes",
			"--endpoints="+s.Nodes[0].ClientURL(), "--fence-timeout="+timeout.String(), "--switch-command="+to.script(),
			"--switch-back-command=echo switching back && "+back.script()+"; echo done >&2 && : >"+switched)}
		for _, name := range []string{"stdout", "stderr"} {
			must(t, os.WriteFile(filepath.Join(cmd.dir, name), nil, 0o600))
		}
		cmd.Stdout, cmd.Stderr = w, w
		must(t, cmd.Start())
		must(t, w.Close())
		go func() {
			defer close(cmd.exited)
			_ = cmd.Wait() // ProcessState has the outcome
		}()
		to.await(cmd)
		must(t, r.Close())
		back.await(cmd.signal(sig))
		cmd.signal(sig)
		back.exit(0)
		<-cmd.exited
		if _, err := os.Stat(switched); err != nil || cmd.ProcessState.ExitCode() != 1 {
			t.Fatalf("after %v the command ended with %v, and the switch back with %v", sig, cmd.ProcessState, err)
		}
		to.checkEnded()
		s.checkSourceServes()
		s.checkNoAdvice()
	}
}

func (s *standby) checkNoAdvice() {
	s.t.Helper()
	if status := s.run("standby", "status").succeeds(); strings.Contains(status, "next:") {
		s.t.Errorf("the clients are on the source, but the status is\n%s", status)
	}
}

// TestAdviceAfterKill kills the command during its switch. The standby must remember that, also across a restart.
func TestAdviceAfterKill(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	c := s.beginCutover()
	s.run("standby", "status").succeeds(`next: .*braid standby abort`)
	c.signal(os.Kill).exits(-1)
	s.awaitPhase("following")
	s.crash(s.Nodes...)
	s.run("standby", "status").succeeds(`next: .*--switch-back-command.*abort --switched-back`)
	s.run("standby", "abort").succeeds("--switch-back-command")
	s.run("standby", "abort", "--switched-back").succeeds()
	s.checkNoAdvice()
}

// TestSwitchEndsWithCommand checks that a switch cannot undo the operator's switch back after the command was killed,
// and that a daemon outlives the switch that started it.
func TestSwitchEndsWithCommand(t *testing.T) {
	inShort(t)
	s, to, daemon := startStandby(startSource(t, etcd, 1), 1), newHook(t), newHook(t)
	cmd := s.promote("--fence-timeout="+timeout.String(), "--switch-command=trap : TERM; kill 0; "+to.script())
	to.await(cmd)
	cmd.signal(os.Kill).exits(-1)
	to.checkEnded()
	s.awaitPhase("following")

	survived := filepath.Join(t.TempDir(), "survived")
	s.promote("--switch-command=wait; { " + daemon.script() + "; : >" + survived + "; } &").succeeds()
	daemon.exit(0)
	eventually(t, "waiting for the daemon", func(context.Context) error { return errOf(os.Stat(survived)) })
}

func TestMissingSwitchCommand(t *testing.T) {
	inShort(t)
	s := startStandby(startSource(t, etcd, 1), 1)
	s.promote("--dry-run", "--switch-command=no-such-switch braid").fails("--switch-command.*no-such-switch")
	s.promoteNow("--dry-run", "--switch-back-command=no-such-switch etcd").fails("--switch-back-command.*no-such-switch")
	s.checkSourceServes()
	undo := filepath.Join(t.TempDir(), "undo")
	s.promote("--switch-command=echo true >"+undo+" && chmod +x "+undo, "--switch-back-command="+undo).succeeds("WARNING: --switch-back-command")
}

// TestDoctorOnFencedSource also gives the source an alarm of its own, whose usual remedy would lift the fence.
func TestDoctorOnFencedSource(t *testing.T) {
	inShort(t)
	source := startSource(t, braid, 1)
	source.put("a", "")
	startStandby(source, 1).promoteNow().succeeds()
	source.alarm(pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{MemberID: source.get("a").Header.MemberId, Alarm: pb.AlarmType_NOSPACE})
	doctor := startCommand(t, "doctor", "--endpoints="+source.Nodes[0].ClientURL(), "--command-timeout=1m")
	doctor.wait()
	if out := doctor.output(); strings.Contains(out, "alarm disarm") || !strings.Contains(out, "fenced") || !strings.Contains(out, "do not lift") {
		t.Error(doctor)
	}
}
