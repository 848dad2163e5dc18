package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestRestarts restarts a standby without its flags, and the promoted cluster with and without them.
func TestRestarts(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"single-group", "multi-group"} {
		t.Run(mode, func(t *testing.T) {
			inLong(t)
			source := startSource(t, etcd, 1)
			g := source.history()
			g.NoLarge = true
			tc.Must(t, g.Run(t.Context(), *steps))
			s := startStandby(source, 3)
			tc.Must(t, g.Settle(bounds.Context(t)))
			want := source.record()
			s.checkEqual(want)
			flags := s.Nodes[0].Args
			restoreFlags := func() {
				for _, n := range s.Nodes {
					n.Args = flags
				}
			}

			s.KillNodes(s.Nodes...)
			s.dropFlags()
			s.checkNotWritableWithoutFlags()
			restoreFlags()
			s.StartAll()
			s.promoteNow(fmt.Sprintf("--single-group=%t", mode == "single-group")).Succeeds()
			s.checkEqual(want)

			// The source serves again, and must no longer be followed.
			source.disarm()
			for _, change := range []func(){func() {}, s.dropFlags, restoreFlags} {
				s.put("/promoted", "")
				source.put("/abandoned", "")
				want = s.record()
				change()
				s.crash(s.Nodes...)
				s.checkMode(mode)
				s.checkEqual(want)
			}
			s.put("/promoted", "")
			if s.get("/abandoned").Count != 0 {
				t.Error("the promoted cluster still follows")
			}
		})
	}
}

// checkNotWritableWithoutFlags starts stopped members. They may refuse to start, but must not become a plain cluster.
func (s *standby) checkNotWritableWithoutFlags() {
	s.T.Helper()
	if err := s.Start(bounds.Context(s.T)); err == nil {
		s.checkReadOnly()
	} else if errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "--standby-of") {
		s.T.Fatal(err)
	}
	tc.Must(s.T, s.Kill())
}
