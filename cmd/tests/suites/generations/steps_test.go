package generations

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// A step acts on a scene or checks it.
type step func(*scene)

// each applies actions to nodes, one action after the other.
func each(nodes []int, actions ...func(*scene, *machine)) step {
	return func(s *scene) {
		for _, act := range actions {
			for _, i := range nodes {
				act(s, s.machines[i])
			}
		}
	}
}

func (s *scene) launch(m *machine) {
	m.logStart = len(s.wholeLog(m))
	tc.Must(s.T, m.Launch())
}

func (s *scene) awaitReady(m *machine) { tc.Must(s.T, m.WaitReady(bounds.Context(s.T))) }

func launch(nodes ...int) step { return each(nodes, (*scene).launch) }

func start(nodes ...int) step { return each(nodes, (*scene).launch, (*scene).awaitReady) }

func stop(nodes ...int) step {
	return each(nodes, func(s *scene, m *machine) {
		tc.Must(s.T, m.CheckRunning())
		s.StopNodes(m.Node)
	})
}

func pause(node int) step { return func(s *scene) { tc.Must(s.T, s.machines[node].Pause()) } }

func resume(node int) step { return func(s *scene) { tc.Must(s.T, s.machines[node].Resume()) } }

func replace(dir directory, nodes ...int) step {
	return each(nodes, func(s *scene, m *machine) { s.prepare(m, dir) })
}

// clone gives node 4 a member's disk and flags, apart from the addresses.
func clone(member int, dir directory) step {
	return func(s *scene) {
		from, to := s.machines[member], s.machines[4]
		s.copy(from.DataDir(), to.DataDir())
		to.InitialCluster = from.InitialCluster
		to.Args = append(to.Args, "--name="+from.Name)
		s.prepare(to, dir)
	}
}

const nowhere = 0

// point makes new connections to a member's peer URL lead to a node.
func point(member, node int) step {
	return func(s *scene) {
		var target *string
		if node != nowhere {
			target = &s.machines[node].listen
		}
		s.machines[member].name.target.Store(target)
	}
}

// updateURL gives a member the peer URL of a node.
func updateURL(member, node int) step {
	return func(s *scene) { s.setURL(member, s.machines[node].PeerURL()) }
}

// listListener makes a member's peer URL the literal address on which it listens.
func listListener(member int) step {
	return func(s *scene) { s.setURL(member, "http://"+s.machines[member].listen) }
}

func (s *scene) setURL(member int, url string) {
	tc.Must(s.T, tc.ErrOf(s.Dial(s.Running()...).MemberUpdate(bounds.Context(s.T), s.idOf(member), []string{url})))
}

func (s *scene) idOf(member int) uint64 {
	for _, m := range tc.Value(s.Dial(s.Running()...).MemberList(bounds.Context(s.T)))(s.T).Members {
		if m.Name == s.machines[member].Name {
			return m.ID
		}
	}
	s.T.Fatalf("member %d is not listed", member)
	return 0
}

func (m *machine) advertise(url string) {
	m.Args = append(m.Args, "--initial-advertise-peer-urls="+url)
}

// advertise makes a node advertise the URL of another.
func advertise(node, other int) step {
	return func(s *scene) { s.machines[node].advertise(s.machines[other].PeerURL()) }
}

// respell makes nodes advertise their IPv4 addresses in IPv6 notation.
func respell(nodes ...int) step {
	return each(nodes, func(_ *scene, m *machine) { m.advertise("http://[::ffff:" + strings.Replace(m.Peer, ":", "]:", 1)) })
}

func newToken(nodes ...int) step { return each(nodes, func(_ *scene, m *machine) { m.Token = "new" }) }

func listOnlyItself(node int) step {
	return each([]int{node}, func(_ *scene, m *machine) { m.InitialCluster = m.Name + "=" + m.PeerURL() })
}

// supersede lets a recovered node stop a cluster that has a leader.
func supersede(node int) step {
	return each([]int{node}, func(_ *scene, m *machine) { m.Args = append(m.Args, "--supersede-running-cluster") })
}

// withoutForce removes --force-new-cluster.
func withoutForce(node int) step {
	return each([]int{node}, func(_ *scene, m *machine) {
		m.Args = slices.DeleteFunc(m.Args, func(arg string) bool { return arg == "--force-new-cluster" })
	})
}

// recoverWarns checks whether "braid recover" names a responding quorum before it asks.
func recoverWarns(node int, want bool) step {
	return each([]int{node}, func(s *scene, m *machine) {
		cmd := bounds.Run(s.T, s.Bin, "recover", "--data-dir="+m.DataDir())
		cmd.Fails("not confirmed")
		if strings.Contains(cmd.Stdout(), "a quorum of the cluster responds") != want {
			s.T.Fatalf("want a warning of a quorum: %t; got %s", want, cmd)
		}
	})
}

// useOldFiles gives a recovered node the files that the recovery has kept.
func useOldFiles(node int) step {
	return each([]int{node}, func(s *scene, m *machine) {
		m.Data = tc.Value(filepath.Glob(filepath.Join(m.DataDir(), "pre-recovery-*")))(s.T)[0]
	})
}

func existing(nodes ...int) step {
	return each(nodes, func(_ *scene, m *machine) { m.Existing = true })
}

// replaceMember removes a stopped member, and adds it again with an empty directory.
func replaceMember(member int) step {
	return func(s *scene) {
		m, client, id := s.machines[member], s.Dial(s.Running()...), s.idOf(member)
		// Both calls are refused until the other members count as healthy.
		bounds.Eventually(s.T, "removing "+m.Name, func(ctx context.Context) error { return tc.ErrOf(client.MemberRemove(ctx, id)) })
		bounds.Eventually(s.T, "adding "+m.Name, func(ctx context.Context) error { return tc.ErrOf(client.MemberAdd(ctx, []string{m.PeerURL()})) })
		s.prepare(m, empty)
		m.Existing = true
		start(member)(s)
	}
}

// write returns once the nodes have a new history.
func write(history string, nodes ...int) step {
	return func(s *scene) {
		tc.Must(s.T, tc.ErrOf(s.Dial(s.machines[nodes[0]].Node).Put(bounds.Context(s.T), historyKey, history)))
		serve(history, nodes...)(s)
	}
}

// rejoin adds a node with an empty directory to a cluster of one.
func rejoin(node, sole int) step {
	return func(s *scene) {
		m, first := s.machines[node], s.machines[sole]
		s.prepare(m, empty)
		tc.Must(s.T, tc.ErrOf(s.Dial(first.Node).MemberAdd(bounds.Context(s.T), []string{m.PeerURL()})))
		m.Existing = true
		m.InitialCluster = fmt.Sprintf("%s=%s,%s=%s", first.Name, first.PeerURL(), m.Name, m.PeerURL())
		start(node)(s)
	}
}

// serve checks that nodes acknowledge writes, see each other's, and have a history.
func serve(history string, nodes ...int) step {
	write := func(s *scene, m *machine) {
		client := s.Dial(m.Node)
		bounds.Eventually(s.T, "writing through "+m.Name, func(ctx context.Context) error {
			tc.Must(s.T, m.CheckRunning())
			return tc.ErrOf(client.Put(ctx, "writer", m.Name))
		})
	}
	read := func(s *scene, m *machine) {
		client := s.Dial(m.Node)
		for key, want := range map[string]string{historyKey: history, "writer": s.machines[nodes[len(nodes)-1]].Name} {
			got := absent
			for _, kv := range tc.Value(client.Get(bounds.Context(s.T), key))(s.T).Kvs {
				got = string(kv.Value)
			}
			if got != want {
				s.T.Fatalf("%s has %s=%q, want %q", m.Name, key, got, want)
			}
		}
	}
	return each(nodes, (*scene).awaitReady, write, read)
}

// say waits for a message in the nodes' current runs.
func say(pattern string, nodes ...int) step {
	return each(nodes, func(s *scene, m *machine) {
		bounds.Eventually(s.T, fmt.Sprintf("waiting for %s to log %q", m.Name, pattern), func(context.Context) error {
			exited := m.CheckRunning()
			if s.logged(m, pattern) {
				return nil
			}
			tc.Must(s.T, exited)
			return errors.New("it runs, and has not")
		})
	})
}

// listening waits until a node without peers uses its peer port.
func listening(node int) step { return say("waiting for a peer|peer is unreachable", node) }

// contacted waits until the members have refused or admitted a node.
func contacted(node int) step { return say(unreached+"|"+proc.ReadyLine, node) }

// wait checks that nodes give a reason instead of serving clients, and keep running.
func wait(reason string, nodes ...int) step {
	return func(s *scene) {
		say(reason+"|"+proc.ReadyLine, nodes...)(s)
		each(nodes, (*scene).checkNotReady, func(s *scene, m *machine) { tc.Must(s.T, m.CheckRunning()) })(s)
	}
}

func (s *scene) checkNotReady(m *machine) {
	if s.logged(m, proc.ReadyLine) {
		s.T.Fatalf("%s has served clients", m.Name)
	}
}

// exit checks that nodes stop with a reason, and keep their data.
func exit(reason string, nodes ...int) step {
	return each(nodes, func(s *scene, m *machine) {
		status := tc.Value(m.ExitCode(bounds.Context(s.T)))(s.T)
		if status != 1 || !s.logged(m, "(?m)^braid: .*"+reason) {
			s.T.Fatalf("%s exited with status %d, want 1 and %q:\n%s", m.Name, status, reason, m.LogTail())
		}
		s.checkDataKept(m)
	})
}

// neverServe is exit before the first client.
func neverServe(reason string, nodes ...int) step {
	return func(s *scene) {
		say("(?m)^braid: |"+proc.ReadyLine, nodes...)(s)
		each(nodes, (*scene).checkNotReady)(s)
		exit(reason, nodes...)(s)
	}
}

// refuse is neverServe for a node whose directory may have no log yet.
func refuse(reason string, node int) step {
	return each([]int{node}, func(s *scene, m *machine) {
		say("(?m)^braid: |"+proc.ReadyLine, node)(s)
		s.checkNotReady(m)
		say("(?m)^braid: .*"+reason, node)(s)
		tc.Value(m.ExitCode(bounds.Context(s.T)))(s.T)
	})
}

func twoGenerations(endpoints ...int) step { return doctor(true, endpoints) }

func oneGeneration(endpoints ...int) step { return doctor(false, endpoints) }

func doctor(want bool, endpoints []int) step {
	type finding struct{ Code, Severity string }
	return func(s *scene) {
		var nodes []*proc.Node
		for _, i := range endpoints {
			nodes = append(nodes, s.machines[i].Node)
		}
		var diagnosis struct{ Findings []finding }
		cmd := s.Braid(append([]string{"doctor", "-o=json"}, s.ConnectFlags(nodes...)...)...)
		tc.Must(s.T, cmd.Decode(&diagnosis))
		if slices.Contains(diagnosis.Findings, finding{"two-generations", "critical"}) != want {
			s.T.Fatalf("want a critical two-generations: %t; got %s", want, cmd)
		}
	}
}
