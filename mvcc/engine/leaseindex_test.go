package engine

import (
	"errors"
	"testing"

	"braid/mvcc"
)

func TestInspectorChecksLeaseIndex(t *testing.T) {
	key := []byte("key")
	// The key has moved from lease 1 to lease 2.
	for name, c := range map[string]struct {
		detached []int64
		want     error
	}{
		"intact":         {[]int64{1}, nil},
		"missing record": {[]int64{1, 2}, mvcc.ErrCorrupt},
		"stale record":   {nil, mvcc.ErrCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			e, err := Open(Options{Dir: dir, ReturnFailures: true})
			succeeds(t, err)
			b := e.NewBatch()
			succeeds(t, b.Put(&mvcc.Version{Key: key, Create: 2, Mod: 2, Version: 1, Lease: 1}))
			succeeds(t, b.Put(&mvcc.Version{Key: key, Create: 2, Mod: 3, Version: 2, Lease: 2}))
			for _, lease := range c.detached {
				succeeds(t, b.Detach(lease, key))
			}
			succeeds(t, errors.Join(b.Commit(), b.Close(), e.Close()))

			in, err := Inspect(nil, dir)
			succeeds(t, err)
			err = errors.Join(in.VerifySpan(mvcc.Span{}, func(*mvcc.Version) error { return nil }), in.VerifyLeaseIndex(t.Context()))
			if !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			succeeds(t, in.Close())
		})
	}
}
