package generations

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// longOutage exceeds the 30 s without a leader after which release 0.8 admitted a run that nobody had reached.
const longOutage = 36 * time.Second

// TestMovedMembers starts members and copies where no other member can dial them.
func TestMovedMembers(t *testing.T) {
	t.Parallel()
	twoMoved := []step{
		point(2, nowhere), point(3, nowhere), launch(1, 2, 3), wait(unreached, 2, 3), admit(2, 3), serve(latest, 1, 2, 3), advisesNewURLs(2, 3),
	}
	corrected := []step{listListener(2), listListener(3), stop(2), start(2), stop(3), start(3), serve(latest, 1, 2, 3), advisesNewURLs()}
	for _, r := range []struct {
		name  string
		short bool
		args  []string
		steps []step
	}{
		{"two of three", true, nil, twoMoved},
		{"two of three in a single group", false, []string{"--single-group"}, slices.Concat(twoMoved, corrected)},
		{"two of three while the third runs", false, nil, []step{
			start(1, 2, 3), serve(latest, 1), stop(2, 3), point(2, nowhere), point(3, nowhere), launch(2, 3), admit(2), serve(latest, 1, 2),
			wait(unreached, 3), listListener(3), serve(latest, 1, 2, 3),
		}},
		{"a copy on one side of a partition", true, nil, []step{
			start(1, 2, 3), serve(latest, 3), (*scene).awaitRunsRecorded, pause(3), clone(3, current), launch(4), contacted(4), pause(1),
			refusedFor(longOutage, 4), resume(1), resume(3), serve(latest, 1, 2, 3), wait(unreached, 4),
		}},
		{"the flag stays, and the disk is copied", true, nil, []step{
			point(3, nowhere), start(1, 2), launch(3), admit(3), serve(latest, 3), stop(3), clone(3, current), inheritConsent(3, 4),
			launch(3, 4), wait(unreached, 3, 4), say("ignoring --admit-member", 3, 4),
		}},
		{"one wrong URL", false, nil, []step{
			start(1, 2, 3), updateURL(3, 4), stop(1), start(1), stop(2), start(2), advisesNewURLs(3),
		}},
		{"copy across failovers and a pause of its original", false, nil, []step{
			start(1, 2, 3), serve(latest, 3), (*scene).awaitRunsRecorded, pause(3), clone(3, current), launch(4), contacted(4), resume(3),
			kill(1), serve(latest, 2, 3), start(1), kill(2), serve(latest, 1, 3), start(2), // each member fails once, whichever leads PD
			pause(3), serve(latest, 1, 2), wait(unreached, 4), resume(3),
			serve(latest, 1, 2, 3), wait(unreached, 4), stop(4, 3), start(3), serve(latest, 3),
		}},
		{"a moved member and its copy", false, nil, []step{
			clone(3, current), point(3, nowhere), launch(3, 4), launch(1), wait(unreached, 3, 4),
			admit(3), serve(latest, 1, 3), neverServe(outdated, 4),
		}},
	} {
		if r.short || *all {
			t.Run(r.name, func(t *testing.T) {
				t.Parallel()
				newScene(t, [3]directory{}, r.args...).run(r.steps)
			})
		}
	}
}

func kill(node int) step { return func(s *scene) { s.KillNodes(s.machines[node].Node) } }

var consent = regexp.MustCompile(`--admit-member=[0-9a-f/]+`)

// admit restarts waiting nodes with the flag that each has logged.
func admit(nodes ...int) step {
	return func(s *scene) {
		say(consent.String(), nodes...)(s)
		each(nodes, func(s *scene, m *machine) {
			m.Args = append(m.Args, consent.FindString(s.wholeLog(m)[m.logStart:]))
		})(s)
		stop(nodes...)(s)
		launch(nodes...)(s)
	}
}

// inheritConsent gives a node another's --admit-member.
func inheritConsent(from, to int) step {
	return func(s *scene) {
		args := s.machines[from].Args
		s.machines[to].Args = append(s.machines[to].Args, args[len(args)-1])
	}
}

// refusedFor checks throughout a period that nodes wait.
func refusedFor(period time.Duration, nodes ...int) step {
	return func(s *scene) {
		poll := time.NewTicker(time.Second)
		defer poll.Stop()
		for end := time.Now().Add(period); time.Now().Before(end); <-poll.C {
			wait(unreached, nodes...)(s)
		}
	}
}

// advisesNewURLs waits until the doctor advises "member update" for exactly these members.
func advisesNewURLs(members ...int) step {
	return func(s *scene) {
		var want []string
		for _, i := range members {
			want = append(want, fmt.Sprintf("etcdctl member update %x --peer-urls PEER_URL", s.idOf(i)))
		}
		bounds.Eventually(s.T, "the doctor's advice", func(context.Context) error {
			var diagnosis struct {
				Findings []struct{ Next []struct{ Command string } }
			}
			tc.Must(s.T, s.Braid(append([]string{"doctor", "-o=json"}, s.ConnectFlags(s.Running()...)...)...).Decode(&diagnosis))
			var got []string
			for _, f := range diagnosis.Findings {
				for _, next := range f.Next {
					if strings.Contains(next.Command, "member update") {
						got = append(got, next.Command)
					}
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
}
