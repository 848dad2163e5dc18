package standby

import (
	"testing"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// TestTLS moves between clusters with different authorities. The standby logs in by certificate or by password.
func TestTLS(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		for _, user := range []string{"root", "nobody"} {
			source := newCluster(t, "source", p, 1)
			source.RequireTLS(user)
			source.StartAll()
			g := source.history()
			g.NoLarge, g.NoAuthSwitch = true, true
			tc.Must(t, g.Run(t.Context(), *steps))

			flags := append(source.CertFlags("--standby-"), "--standby-user=")
			if user != "root" {
				flags[3] = "--standby-user=root"
				flags = append(flags, "--standby-password-file="+source.WriteFile("password", []byte(randomhistory.RootPassword+"\n")))
			}
			s := newStandby(source, 1, flags...)
			s.RequireTLS("nobody")
			s.load()
			g.CompactLimit = s.compactLimit()
			tc.Must(t, g.Run(t.Context(), *steps))
			tc.Must(t, g.Settle(bounds.Context(t)))
			want := source.record()
			s.checkEqual(want)
			s.promoteNow().Succeeds()
			s.checkEqual(want)
			s.checkPromoted()
			s.checkLogsLack(randomhistory.RootPassword)
			tc.Must(t, s.Kill())
			tc.Must(t, source.Kill())
		}
	})
}

// TestWrongCredentials corrects a standby's flags one by one. The status must name each mistake.
func TestWrongCredentials(t *testing.T) {
	inShort(t)
	source := newCluster(t, "source", etcd, 1)
	source.RequireTLS("nobody")
	source.StartAll()
	source.enableAuth()
	tc.Must(t, tc.ErrOf(source.KV().UserAdd(bounds.Context(t), "guest", "guest-password")))
	source.put("a", "")

	s := newStandby(source, 1)
	s.dropFlags()
	n := s.Nodes[0]
	base := append(n.Args, "--standby-of="+source.Nodes[0].ClientURL(), "--standby-cert="+source.TLS.CertFile, "--standby-key="+source.TLS.KeyFile)
	start := func(flags ...string) {
		n.Args = append(flags, base...)
		s.StartNodes(n)
	}
	trust := "--standby-cacert=" + source.TLS.CertFile
	for _, mistake := range []struct {
		flags   []string
		problem string
	}{
		{[]string{"--standby-user=" + root}, "certificate"},
		{[]string{trust}, "permission denied"},
		{[]string{trust, "--standby-user=root:wrong-password"}, "authentication failed"},
		{[]string{trust, "--standby-user=guest:guest-password"}, "permission denied"},
	} {
		start(mistake.flags...)
		t.Log(s.awaitProblem(mistake.problem).Problem)
		s.KillNodes(n)
	}
	start("--standby-insecure-skip-tls-verify", "--standby-user="+root)
	s.checkEqual(source.record())
	for _, password := range []string{"wrong-password", "guest-password", randomhistory.RootPassword} {
		s.checkLogsLack(password)
	}

	for _, args := range [][]string{{"promote", "--yes", "--switch-command=true"}, {"promote", "--yes", "--force"}, {"abort"}} {
		args = append([]string{"standby"}, args...)
		s.Braid(append(args, "--user=guest:guest-password")...).Fails("permission denied")
		s.Braid(append(args, "--user=")...).Fails("user name is empty")
	}
	s.checkSourceServes()
}
