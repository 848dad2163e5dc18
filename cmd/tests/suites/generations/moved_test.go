package generations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

const admitting = `admitting a member that no member has reached.*member update`

// exceptionDue exceeds the 30 s without a leader after which unreached runs are admitted.
const exceptionDue = 40 * time.Second

// TestMovedMembers covers the exception of N8. Most of its time is spent waiting for that.
func TestMovedMembers(t *testing.T) {
	t.Parallel()
	twoMoved := []step{point(2, nowhere), point(3, nowhere), launch(1, 2, 3), serve(latest, 1, 2, 3), say(admitting, 1), advisesNewURLs(2, 3)}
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
			start(1, 2, 3), serve(latest, 1), stop(2, 3), point(2, nowhere), point(3, nowhere), launch(2, 3), serve(latest, 1, 2, 3),
		}},
		{"one wrong URL", false, nil, []step{
			start(1, 2, 3), updateURL(3, 4), stop(1), start(1), stop(2), start(2), advisesNewURLs(3),
		}},
		{"copy across failovers and a pause of its original", false, nil, []step{
			start(1, 2, 3), serve(latest, 3), (*scene).awaitRunsRecorded, pause(3), clone(3, current), launch(4), contacted(4), resume(3),
			kill(1), serve(latest, 2, 3), start(1), kill(2), serve(latest, 1, 3), start(2), // each member fails once, whichever leads PD
			pause(3), serve(latest, 1, 2), refusedFor(exceptionDue, 4), resume(3),
			serve(latest, 1, 2, 3), wait(unreached, 4), stop(4, 3), start(3), serve(latest, 3),
		}},
		{"a moved member and its copy", false, nil, []step{
			clone(3, current), point(3, nowhere), launch(3, 4), launch(1), contacted(3), contacted(4), refusedFor(exceptionDue, 3, 4),
			stop(4), serve(latest, 1, 3),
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
