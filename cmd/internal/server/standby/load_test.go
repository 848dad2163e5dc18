package standby

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/snapfile"
	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// history is a source's changes. Revision r is at index r-2.
type history [][]mvcc.Version

func (h history) revision() mvcc.Revision { return mvcc.Revision(len(h) + 1) }

func (h history) at(rev mvcc.Revision) map[string]mvcc.Version {
	live := map[string]mvcc.Version{}
	for _, v := range slices.Concat(h[:rev-1]...) {
		if live[string(v.Key)] = v; v.Tombstone() {
			delete(live, string(v.Key))
		}
	}
	return live
}

// grow adds revisions, in which a key may change twice.
func (h history) grow(random *rand.Rand, revisions int) history {
	live := h.at(h.revision())
	for range revisions {
		var versions []mvcc.Version
		for sub := range 1 + random.IntN(3) {
			key := fmt.Sprint("k", random.IntN(12))
			old, exists := live[key]
			v := mvcc.Version{Key: []byte(key), Mod: h.revision() + 1, Sub: int64(sub)}
			if delete(live, key); !exists || random.IntN(2) == 0 {
				v.Create, v.Version, v.Value = cmp.Or(old.Create, v.Mod), old.Version+1, fmt.Append(nil, random.Uint32())
				live[key] = v
			}
			versions = append(versions, v)
		}
		h = append(h, versions)
	}
	return h
}

// load loads a snapshot that is compacted at floor, and stops before the first revision above limit.
func (h history) load(t *testing.T, db *bbolt.DB, floor, limit mvcc.Revision, to *mvccmem.Store, applied *mvcc.Revision) error {
	tx, err := db.Begin(true)
	check(t, err)
	defer tx.Rollback()
	name := func(v mvcc.Version) []byte {
		return binary.BigEndian.AppendUint64(append(binary.BigEndian.AppendUint64(nil, uint64(v.Mod)), '_'), uint64(v.Sub))
	}
	keys, err := tx.CreateBucket([]byte("key"))
	check(t, err)
	meta, err := tx.CreateBucket([]byte("meta"))
	check(t, err)
	check(t, meta.Put([]byte("finishedCompactRev"), name(mvcc.Version{Mod: floor})))
	for _, v := range slices.Concat(slices.Collect(maps.Values(h.at(floor))), slices.Concat(h[floor-1:]...)) {
		value, err := proto.Marshal(&mvccpb.KeyValue{Key: v.Key, Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version})
		check(t, err)
		key := name(v)
		if v.Tombstone() {
			key = append(key, 't')
		}
		check(t, keys.Put(key, value))
	}
	l := loader{engine: to, resumed: *applied, floor: floor, last: changes.Revision{Number: h.revision(), Versions: slices.Clone(h[len(h)-1])}}
	l.last.Normalize()
	return snapfile.ReadTx(tx, func(c *snapfile.Content) error {
		return l.run(context.Background(), c, func(list []changes.Revision, _ mvcc.Revision) error {
			for _, r := range list {
				if r.Number > limit {
					return errInterrupted
				}
				if r.Number <= *applied {
					t.Fatalf("revision %d follows %d", r.Number, *applied)
				}
				b := to.NewBatch()
				for i := range r.Versions {
					check(t, b.Put(&r.Versions[i]))
				}
				check(t, errors.Join(b.Commit(), b.Close()))
				*applied = r.Number
			}
			return nil
		})
	})
}

var errInterrupted = errors.New("interrupted")

func openScratch(t *testing.T) *bbolt.DB {
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true})
	check(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

func TestInterruptedLoadsEndEqual(t *testing.T) {
	db := openScratch(t)
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		between := func(low, high mvcc.Revision) mvcc.Revision {
			return low + mvcc.Revision(random.Int64N(int64(high-low+1)))
		}
		h, to, applied, floor := history{}.grow(random, 20), mvccmem.New(), mvcc.Revision(1), mvcc.Revision(1)
		for attempt := range 4 {
			h = h.grow(random, random.IntN(6))
			limit := between(1, h.revision())
			if floor = between(floor, h.revision()); attempt == 3 {
				limit = h.revision()
			}
			if err := h.load(t, db, floor, limit, to, &applied); err != nil && !errors.Is(err, errInterrupted) {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		if applied != h.revision() {
			t.Fatalf("seed %d: at revision %d of %d", seed, applied, h.revision())
		}
		for rev := floor; rev <= applied; rev++ {
			want := h.at(rev)
			check(t, to.Scan(mvcc.Span{}, rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
				if w := want[string(v.Key)]; !sameVersion(v, &w) {
					t.Fatalf("seed %d, revision %d: %v, want %v", seed, rev, v, &w)
				}
				delete(want, string(v.Key))
				return true
			}))
			if len(want) > 0 {
				t.Fatalf("seed %d, revision %d: %d keys are missing", seed, rev, len(want))
			}
		}
	}
}

func TestLoadFromARestoredSourceIsRefused(t *testing.T) {
	db, random := openScratch(t), rand.New(rand.NewPCG(1, 0))
	h := history{}.grow(random, 30)
	for name, restored := range map[string]history{"behind": h[:10], "ahead": slices.Clone(h[:10]).grow(random, 30)} {
		to, applied := mvccmem.New(), mvcc.Revision(1)
		if err := h.load(t, db, 1, 20, to, &applied); !errors.Is(err, errInterrupted) {
			t.Fatal(err)
		}
		if err := restored.load(t, db, 1, mvcc.Latest, to, &applied); !errors.Is(err, changes.ErrDiverged) || applied != 20 {
			t.Errorf("%s: %v at revision %d", name, err, applied)
		}
	}
}
