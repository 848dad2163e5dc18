package standby

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/snapfile"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
	"braid/region/regionpb"
)

// load imports a snapshot of the source, and returns the stream that continues it.
func (f *follower) load(ctx context.Context) (_ *changes.Stream, err error) {
	if err := task.Sleep(ctx, changes.DownloadPause(f.s.failedLoads)); err != nil {
		return nil, err
	}
	stream, err := f.source.FollowHead(ctx, f.s.spool())
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, stream.Close())
		}
	}()
	f.stream.Store(stream)
	if f.source.Cluster() == f.s.cfg.ClusterID {
		return nil, errors.New("the source has this cluster's id: check --standby-of, and use another --initial-cluster-token than the source")
	}
	scratch := f.s.cfg.Scratch
	scratch.Progress = func(done, total int64) { f.step.Store(&step{"downloading", done, total}) }
	scratch.Progress(0, 0)
	f.s.failedLoads++
	f.s.lag.setProblem(nil)
	f.s.cfg.Logger.Info("downloading a snapshot of the standby's source")
	var floor mvcc.Revision
	err = f.source.Snapshot(ctx, scratch, func(c *snapfile.Content) error {
		floor = c.Floor
		f.s.cfg.Logger.Info("loading the source's snapshot", zap.Int64("revision", int64(c.Revision)), zap.Int64("compact-revision", int64(c.Floor)))
		last, err := stream.SkipTo(ctx, c.Revision)
		if err != nil {
			return err
		}
		if err := f.loadSettings(ctx, c); err != nil {
			return err
		}
		l := loader{engine: f.s.cfg.Engine, resumed: f.writer.applied(), floor: c.Floor, last: last}
		return l.run(ctx, c, func(list []changes.Revision, through mvcc.Revision) error {
			done, total := c.Progress()
			f.step.Store(&step{"loading", done, total})
			return f.write(ctx, list, through, true)
		})
	})
	if err != nil {
		return nil, err
	}
	f.s.failedLoads = 0
	_, err = f.edit(ctx, func(s *standbypb.State) { s.Loaded, s.LoadedFloor = true, int64(floor) })
	return stream, err
}

// loadSettings writes the users and leases. The users come before any key.
func (f *follower) loadSettings(ctx context.Context, c *snapfile.Content) error {
	settings, err := c.Settings()
	if err != nil {
		return err
	}
	if err := f.mirrorUsers(ctx, settings); err != nil {
		return err
	}
	leases := changes.Leases{TTL: map[int64]int64{}, Retired: map[int64]bool{}}
	if err := c.Leases(func(id int64, rec regionpb.LeaseRecord) error {
		leases.TTL[id], leases.Retired[id] = cmp.Or(rec.TTL, unlisted), rec.Retired()
		return nil
	}); err != nil {
		return err
	}
	return f.writer.setLeases(ctx, leases)
}

// finishLoad compacts where the snapshot was, and only then lets clients read.
func (f *follower) finishLoad(ctx context.Context) error {
	v, err := f.s.store.confirmed(ctx)
	if err != nil || v.state.Phase != standbypb.Phase_LOADING {
		return err
	}
	if err := f.s.compact(ctx, mvcc.Revision(v.state.LoadedFloor)); err != nil {
		return err
	}
	_, err = f.edit(ctx, func(s *standbypb.State) {
		if s.Phase == standbypb.Phase_LOADING {
			s.Phase = standbypb.Phase_FOLLOWING
		}
	})
	if f.step.Store(nil); err == nil {
		f.s.cfg.Logger.Info("loaded the source's snapshot; following", zap.Int64("revision", int64(f.writer.applied())))
	}
	return err
}

// staleSub is the first position of the deletions that a resumed load adds. No revision has that many events.
const staleSub = 1 << 31

// loader writes a snapshot in the order of its revisions, so the applied revision is its cursor too.
//
// An interrupted load resumes from a newer snapshot (H9). Keys that were loaded before, and whose deletion the source has
// compacted since, are not in that snapshot at all. They are deleted below its compaction revision, where nobody looks.
type loader struct {
	engine mvcc.Reader
	// resumed is the revision through which an earlier snapshot was loaded.
	resumed mvcc.Revision
	// floor is the snapshot's compaction revision.
	floor mvcc.Revision
	// last is the snapshot's newest revision as the watch delivered it, with the deletions that a snapshot may lack.
	last changes.Revision

	compared mvcc.Revision // the loaded revisions through it were compared with the snapshot
	stale    [][]byte
}

func (l *loader) run(ctx context.Context, c *snapfile.Content, write func(list []changes.Revision, through mvcc.Revision) error) error {
	if l.resumed > c.Revision {
		return fmt.Errorf("%w: it went back from revision %d to %d", changes.ErrDiverged, l.resumed, c.Revision)
	}
	var batch []changes.Revision
	size := 0
	for r, err := range l.revisions(c) {
		if err == nil {
			err = l.compare(ctx, &r)
		}
		if err != nil {
			return err
		}
		if r.Number <= l.resumed {
			continue
		}
		if len(l.stale) > 0 && l.floor <= l.resumed {
			return fmt.Errorf("%w: key %.64q is missing from its snapshot", changes.ErrDiverged, l.stale[0])
		}
		batch = append(batch, l.withDeletions(r)...)
		if size += r.Size(); size >= importBytes || r.Number == c.Revision {
			if err := write(batch, r.Number); err != nil {
				return err
			}
			batch, size = nil, 0
		}
	}
	if len(l.stale) > 0 {
		return fmt.Errorf("%w: key %.64q is missing from its snapshot", changes.ErrDiverged, l.stale[0])
	}
	return nil
}

// revisions yields the snapshot's revisions that have versions, and in any case its newest.
func (l *loader) revisions(c *snapfile.Content) iter.Seq2[changes.Revision, error] {
	return func(yield func(changes.Revision, error) bool) {
		var puts uint64
		for r, err := range changes.Revisions(c, 0) {
			if err == nil && r.Number == c.Revision {
				puts = r.Cursor().Puts
			} else if !yield(r, err) || err != nil {
				return
			}
		}
		if puts != l.last.Cursor().Puts {
			yield(l.last, fmt.Errorf("the source's snapshot and its watch differ at revision %d", c.Revision))
			return
		}
		yield(l.last, nil)
	}
}

// compare checks the loaded revisions through r against the snapshot, and notes the live keys that it lacks.
func (l *loader) compare(ctx context.Context, r *changes.Revision) error {
	through := min(r.Number, l.resumed)
	if l.compared >= through {
		return ctx.Err()
	}
	want := map[string]*mvcc.Version{}
	if r.Number == through {
		for i := range r.Versions {
			if v := &r.Versions[i]; !v.Tombstone() {
				want[string(v.Key)] = v
			}
		}
	}
	err := l.engine.Events(ctx, l.compared+1, through, mvcc.Span{}, func(v *mvcc.Version) error {
		if w := want[string(v.Key)]; w != nil && sameVersion(v, w) {
			delete(want, string(v.Key))
			return nil
		}
		head, _, err := l.engine.Head(v.Key, mvcc.Latest)
		if err == nil && head.Mod == v.Mod && !v.Tombstone() {
			l.stale = append(l.stale, bytes.Clone(v.Key))
		}
		return err
	})
	if l.compared = through; err != nil {
		return err
	}
	for key := range want {
		// Members finish a compaction at different times, so one may still have what the first snapshot lacked.
		if r.Number > l.floor {
			return fmt.Errorf("%w: key %.64q differs at revision %d", changes.ErrDiverged, key, r.Number)
		}
	}
	return nil
}

// withDeletions returns r, after the deletions of the stale keys if they are still due.
func (l *loader) withDeletions(r changes.Revision) []changes.Revision {
	if len(l.stale) == 0 {
		return []changes.Revision{r}
	}
	deletions := changes.Revision{Number: l.resumed + 1}
	changed := map[string]bool{}
	if r.Number == deletions.Number {
		deletions.Versions = slices.Clone(r.Versions)
		for _, v := range r.Versions {
			changed[string(v.Key)] = true
		}
	}
	for i, key := range l.stale {
		if !changed[string(key)] {
			deletions.Versions = append(deletions.Versions, mvcc.Version{Key: key, Mod: deletions.Number, Sub: staleSub + int64(i)})
		}
	}
	if l.stale = nil; r.Number == deletions.Number {
		return []changes.Revision{deletions}
	}
	return []changes.Revision{deletions, r}
}

func sameVersion(a, b *mvcc.Version) bool {
	return a.Mod == b.Mod && a.Create == b.Create && a.Version == b.Version && a.Lease == b.Lease && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}
