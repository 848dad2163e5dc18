package repair

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func valueOf(key byte) []byte {
	value := make([]byte, 64<<10)
	rand.NewChaCha8([32]byte{key}).Read(value)
	return value
}

// newStore has the regions a, b and c with one key each. Only c has no other replica.
func newStore(t *testing.T) *Store {
	s, err := Open(t.Context(), Config{
		Dir: t.TempDir(), Self: 1, Logger: zap.NewNop(),
		LogStart: func(raftid.GroupID) uint64 { return 0 }, FreeBytes: func() (uint64, error) { return 1 << 30, nil },
	})
	must(t, err)
	e, err := engine.Open(engine.Options{Dir: s.stateDir()})
	must(t, err)
	b := e.NewBatch()
	for _, key := range []byte("abc") {
		d := pdpb.Descriptor{ID: pdpb.RegionID(key), Span: mvcc.Key([]byte{key}), Peers: []pdpb.Peer{{Replica: 1, Store: 1}, {Replica: 2, Store: 2}}}
		if key == 'c' {
			d.Peers[1].Role = pdpb.Learner
		}
		pos := region.InitialPosition(d, mvcc.Revision(key))
		must(t, b.Put(&mvcc.Version{Key: []byte{key}, Mod: pos.Revision, Create: pos.Revision, Version: 1, Value: valueOf(key)}))
		must(t, b.SetPosition(uint64(key), pos.Append(nil)))
	}
	must(t, errors.Join(b.Commit(), b.Close(), e.Close()))
	return s
}

func file(t *testing.T, s *Store, pattern string) string {
	files, err := filepath.Glob(filepath.Join(s.stateDir(), pattern))
	must(t, err)
	return files[0]
}

func damage(t *testing.T, s *Store, key byte) {
	path := file(t, s, "*.blob")
	data, err := os.ReadFile(path)
	must(t, err)
	data[bytes.Index(data, valueOf(key)[100:132])] ^= 1
	must(t, errors.Join(os.WriteFile(path, data, 0o600), s.MarkDamaged(errors.New("checksum mismatch"))))
}

func damageWithRoom(t *testing.T, s *Store, free uint64) {
	damage(t, s, 'b')
	s.cfg.FreeBytes = func() (uint64, error) { return free, nil }
}

// restart returns the regions that have state after a start; ! follows a damaged one.
func restart(t *testing.T, old *Store) (s *Store, regions string) {
	s, err := Open(t.Context(), old.cfg)
	must(t, err)
	e, err := engine.Open(engine.Options{Dir: s.stateDir(), TolerateCorruption: s.Damaged()})
	must(t, err)
	_, err = s.DropDiverged(e)
	must(t, err)
	for _, key := range []byte("abc") {
		_, ok, err := e.Position(uint64(key))
		must(t, err)
		if ok {
			regions += string(key)
		}
		if v, _, err := e.Get([]byte{key}, mvcc.Latest); err != nil || ok != bytes.Equal(v.Value, valueOf(key)) {
			regions += "!"
		}
	}
	must(t, e.Close())
	return s, regions
}

func TestRepair(t *testing.T) {
	for _, tc := range []struct {
		name, regions string
		quarantined   int
		prepare       func(*testing.T, *Store)
	}{
		{"intact", "abc", 0, func(*testing.T, *Store) {}},
		{"one replica", "ac", 1, func(t *testing.T, s *Store) { damage(t, s, 'b') }},
		{"only copy", "abc!", 0, func(t *testing.T, s *Store) { damage(t, s, 'c') }},
		{"missing table", "", 1, func(t *testing.T, s *Store) { must(t, os.Remove(file(t, s, "*.sst"))) }},
		{"diverged", "ac", 0, func(t *testing.T, s *Store) { must(t, s.MarkDiverged(mvcc.Span{Start: []byte("b")})) }},
		{"diverged and damaged", "c", 1, func(t *testing.T, s *Store) {
			must(t, s.MarkDiverged(mvcc.Key([]byte("a"))))
			damage(t, s, 'b')
		}},
		{"room for the intact replicas", "ac", 1, func(t *testing.T, s *Store) { damageWithRoom(t, s, 100<<10) }},
		{"no room and no proof", "ab!c", 0, func(t *testing.T, s *Store) { damageWithRoom(t, s, 10<<10) }},
		{"no room and another proof", "ab!c", 0, func(t *testing.T, s *Store) {
			damageWithRoom(t, s, 10<<10)
			must(t, s.Approve([]mvcc.Span{mvcc.Key([]byte("b"))}))
		}},
		{"no room and proved", "c", 1, func(t *testing.T, s *Store) {
			damageWithRoom(t, s, 10<<10)
			must(t, s.Approve([]mvcc.Span{{Start: []byte("a")}}))
		}},
		{"no room and unusable", "c", 1, func(t *testing.T, s *Store) {
			damageWithRoom(t, s, 10<<10)
			must(t, s.MarkUnusable())
		}},
		{"interrupted copy", "ac", 1, func(t *testing.T, s *Store) {
			damage(t, s, 'b')
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			cfg := s.cfg
			cfg.LogStart = func(raftid.GroupID) uint64 { cancel(); return 0 }
			if _, err := Open(ctx, cfg); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}},
		{"interrupted swap", "ac", 1, func(t *testing.T, s *Store) {
			damage(t, s, 'b')
			restart(t, s)
			must(t, os.Rename(s.stateDir(), s.salvageDir()))
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newStore(t)
			tc.prepare(t, s)
			folders := func() int {
				entries, err := os.ReadDir(s.cfg.Dir)
				must(t, err)
				return len(entries) - 1
			}
			for range 2 {
				var regions string
				if s, regions = restart(t, s); regions != tc.regions || folders() != tc.quarantined {
					t.Fatalf("regions %q and %d more folders, want %q and %d", regions, folders(), tc.regions, tc.quarantined)
				}
			}
			if must(t, s.DeleteQuarantine()); folders() != 0 {
				t.Error("the quarantine was not deleted")
			}
		})
	}
}

func TestUnreadableSoleMemberIsLeftAlone(t *testing.T) {
	s := newStore(t)
	s.cfg.Unreplicated = true
	values := file(t, s, "*.blob")
	must(t, os.Truncate(file(t, s, "*.sst"), 10))
	if _, err := Open(t.Context(), s.cfg); !errors.Is(err, mvcc.ErrCorrupt) {
		t.Fatalf("got %v, want a refusal", err)
	}
	_, err := os.Stat(values)
	must(t, err)
}
