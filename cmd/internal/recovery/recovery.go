// Package recovery turns what survives of a cluster that lost a quorum into a new cluster of one
// member.
//
// Forcing each Raft group to go on alone would keep half a transaction wherever one region is ahead
// of another. Instead Prepare replays the survivors' logs into scratch copies of their state and
// finds the highest revision through which every key range is complete (U1). Commit restores the
// keys at that revision, with leases, users and roles, as a new generation that old members cannot
// join (U2). Nothing in a data directory changes before that, and no old file is deleted. SaveBackup
// writes the same state as a backup instead, and changes no data directory.
//
// Local.Export applies the same rule to a running member, for snapshots without a quorum.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/internal/export"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

// ErrSoleMember means that the cluster has no other member, so it cannot have lost a quorum.
var ErrSoleMember = errors.New("this member is already the only one of its cluster")

// Progress reports how far a stage has come. Total is zero if unknown. Calls may be frequent.
type Progress func(stage string, done, total int64)

// progressKeys is the number of keys between two reports.
const progressKeys = 1024

// Options describe a recovery.
type Options struct {
	// Dir is the data directory of the member that remains. The caller holds its lock and has
	// called Resume, unless Backup is set.
	Dir string
	// Backup, if set, is an absent or empty directory for SaveBackup. It also takes the scratch files,
	// so that Dir is only read.
	Backup string
	// From are the data directories of other stopped members. They are only read.
	From []string
	// AcceptLoss names regions to drop if they are missing, damaged or behind the others.
	AcceptLoss []pdpb.RegionID
	Progress   Progress // optional
}

// Recovery is a prepared recovery. It must be closed.
type Recovery struct {
	Plan Plan

	o         Options
	scratch   string         // folder of the scratch files; empty until there may be any
	backup    *backup.Writer // set with Options.Backup
	locks     []io.Closer
	survivors []*survivor // Options.Dir first
	directory *order.Directory
	mode      pdpb.Mode
	cover     *cover
	damage    damageList
}

// Prepare works out what can be recovered. It writes only scratch files, which Close removes.
func Prepare(ctx context.Context, o Options) (*Recovery, error) {
	if o.Progress == nil {
		o.Progress = func(string, int64, int64) {}
	}
	r := &Recovery{o: o}
	err := r.identifyAll()
	if err == nil {
		err = r.claimDestination()
	}
	if err == nil {
		err = r.open(ctx)
	}
	if err == nil {
		err = r.planAroundDamage(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// claimDestination fails early if the result could not be stored.
func (r *Recovery) claimDestination() error {
	if r.o.Backup != "" {
		return r.createBackup()
	}
	r.scratch = filepath.Join(r.o.Dir, workDir)
	return checkMovable(r.o.Dir)
}

func (r *Recovery) identifyAll() error {
	var seen []os.FileInfo
	for i, dir := range append([]string{r.o.Dir}, r.o.From...) {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(seen, func(o os.FileInfo) bool { return os.SameFile(o, info) }) {
			return fmt.Errorf("data directory %s is named twice", dir)
		}
		seen = append(seen, info)
		if i > 0 {
			lock, err := datadir.Lock(dir)
			if err != nil {
				return err
			}
			r.locks = append(r.locks, lock)
		}
		s, err := identify(dir)
		if err != nil {
			return err
		}
		r.survivors = append(r.survivors, s)
		if err := r.survivors[0].sameCluster(s); err != nil {
			return err
		}
	}
	// Decided without a replay where possible: --force-new-cluster is often left on for restarts.
	id := &r.survivors[0].identity
	members := id.Founders
	if id.Table != nil {
		members = nil
		for _, m := range id.Table.Members {
			members = append(members, m.Store)
		}
	}
	return r.checkNotSole(members)
}

// checkNotSole exempts an outdated directory, which cannot start again without a new generation, a
// member that gives up damaged regions, and a recovery to a backup.
func (r *Recovery) checkNotSole(members []pdpb.Store) error {
	id := &r.survivors[0].identity
	if len(r.o.From)+len(r.o.AcceptLoss) == 0 && len(members) == 1 && members[0].ID == id.StoreID && !id.Outdated && r.o.Backup == "" {
		return ErrSoleMember
	}
	return nil
}

func (r *Recovery) work(name string) string { return filepath.Join(r.scratch, name) }

func (r *Recovery) open(ctx context.Context) error {
	members := r.survivors
	for i, s := range members {
		if err := ctx.Err(); err != nil {
			return err
		}
		r.o.Progress("opening data directories", int64(i), int64(len(members)))
		quarantines, err := s.open()
		if err != nil {
			return fmt.Errorf("failed to open %s: %w", s.dir, err)
		}
		r.survivors = append(r.survivors, quarantines...)
	}
	return nil
}

// load gives every survivor a new scratch copy of its state.
func (r *Recovery) load(ctx context.Context) (err error) {
	for _, s := range r.survivors {
		err = errors.Join(err, s.unload())
	}
	if err := cmp.Or(err, os.RemoveAll(r.work("")), os.Mkdir(r.work(""), 0o700)); err != nil {
		return err
	}
	for i, s := range r.survivors {
		r.o.Progress("opening state engines", int64(i), int64(len(r.survivors)))
		if err := s.load(ctx, r.work(fmt.Sprint("survivor-", i)), &r.damage); err != nil {
			return fmt.Errorf("failed to open %s: %w", s.stateDir, err)
		}
	}
	return ctx.Err()
}

func (r *Recovery) plan(ctx context.Context) error {
	id := &r.survivors[0].identity
	h, mode, err := replayCluster(ctx, r.survivors, r.o.Progress)
	if err != nil {
		return err
	}
	r.directory, r.mode = h.machine.Directory(), mode
	state, err := standbypb.Find(r.directory.Settings)
	switch {
	case err != nil:
		return err
	case state.Writable():
	case !state.Complete():
		return errors.New("the cluster is a standby that had not loaded its source's data: start a new one")
	case r.o.Backup == "": // the result would be writable beside the source, or never
		return errors.New(`the cluster is a standby: start a new one, or if its source is lost too, run "braid recover --to-backup DIR" and restore that`)
	}
	if id.Table == nil {
		if err := r.checkNotSole(r.directory.Stores); err != nil {
			return err
		}
	}
	p := Plan{ClusterID: id.ClusterID, Member: pdpb.Store{ID: id.StoreID, Name: id.Name}, Newest: h.newest(), ToBackup: r.backup != nil}
	if !state.Writable() {
		p.standby, p.Newest = state, max(p.Newest, mvcc.Revision(state.SourceRevision))
	}
	for _, m := range r.directory.Stores {
		if m.ID == id.StoreID {
			p.Member.PeerURLs = m.PeerURLs
		} else {
			p.Removed = append(p.Removed, m)
		}
	}
	var replicas []replica
	for _, s := range r.survivors {
		for i := range s.positions {
			at := &s.positions[i]
			through := h.completeThrough(at)
			replicas = append(replicas, replica{s.state, at.Descriptor.Span, at.Floor, through})
			p.Newest = max(p.Newest, through)
			p.SettingsBehind = p.SettingsBehind || at.Fence > h.machine.Core().Mark().Fence
		}
	}
	replicas = append(replicas, h.unbuiltSuccessors(r.survivors)...)
	if r.cover, err = choose(r.directory.Regions, replicas, r.o.AcceptLoss); err != nil {
		if incomplete, ok := errors.AsType[*IncompleteError](err); ok {
			nameMembers(incomplete.Ranges, r.directory.Stores)
		}
		return err
	}
	nameMembers(r.cover.lost, r.directory.Stores)
	nameMembers(r.cover.limiting, r.directory.Stores)
	p.Revision, p.Lost = r.cover.revision, r.cover.lost
	if p.Revision < p.Newest {
		p.Behind = r.cover.limiting
	}
	p.FirstRevision, p.Lossless = raise.Above(p.Newest, time.Now()), r.losesNothing(&p)
	r.cover.retire = !p.Lossless
	// With values, so that damage shows before the operator confirms.
	p.Contents, err = r.cover.export(ctx, r.reporting("counting keys", 0, export.Discard{}))
	if errors.Is(err, mvcc.ErrCorrupt) {
		return errors.Join(err, r.findDamage(ctx))
	}
	p.Damaged = r.damage.describe()
	r.Plan = p
	return err
}

// reporting adds progress reports to a receiver.
func (r *Recovery) reporting(stage string, total int64, to export.Receiver) export.Receiver {
	r.o.Progress(stage, 0, total)
	return &reporter{Receiver: to, progress: r.o.Progress, stage: stage, total: total}
}

type reporter struct {
	export.Receiver
	progress    Progress
	stage       string
	done, total int64
}

func (r *reporter) Key(v *mvcc.Version) error {
	r.done++
	if r.done%progressKeys == 0 || r.done == r.total {
		r.progress(r.stage, r.done, r.total)
	}
	return r.Receiver.Key(v)
}

// copyTo sends the recovered state.
func (r *Recovery) copyTo(ctx context.Context, to export.Receiver) error {
	_, err := r.cover.export(ctx, r.reporting("copying keys", r.Plan.Keys, to))
	return err
}

// Commit builds the new cluster and installs it in Options.Dir. It returns the folder that holds the
// old files. If ctx ends before the new state is complete, the directory is unchanged.
func (r *Recovery) Commit(ctx context.Context) (oldFiles string, err error) {
	built, generation := r.work("new"), max(rand.Uint64(), 1)
	if err := r.build(ctx, built, generation); err != nil {
		return "", fmt.Errorf("failed to build the recovered state; %s is unchanged: %w", r.o.Dir, err)
	}
	if err := cmp.Or(r.closeSurvivors(), ctx.Err()); err != nil {
		return "", err
	}
	return backupDir(r.o.Dir, generation), commit(wal.OS, r.o.Dir, built)
}

// build writes a complete data directory. Its restore id is the generation: peers compare it in
// their handshake. The cluster and the member keep their ids, as in etcd.
func (r *Recovery) build(ctx context.Context, dir string, generation uint64) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	first := r.Plan.FirstRevision
	restored := &datadir.Restored{Restored: pdpb.Restored{ID: generation, Revision: first, Floor: first}}
	// The member's own alarms stay, and so does a standby's fence, which names no member.
	restored.Settings = slices.DeleteFunc(slices.Clone(r.directory.Settings), func(s pdpb.Setting) bool {
		a := auth.AlarmOf(s)
		return a != nil && slices.ContainsFunc(r.Plan.Removed, func(m pdpb.Store) bool { return uint64(m.ID) == a.MemberID })
	})
	restored.Recovered, restored.RegionReplicas = true, r.directory.RegionReplicas()
	restored.Term = r.highestTerm() + unseenTerms
	for _, d := range r.directory.Regions[1:] {
		restored.SplitKeys = append(restored.SplitKeys, d.Span.Start)
		if d.AutoSplit {
			restored.AutoSplitKeys = append(restored.AutoSplitKeys, d.Span.Start)
		}
	}
	if err := restore.Write(dir, restored, func(to export.Receiver) error { return r.copyTo(ctx, to) }); err != nil {
		return err
	}
	old := &r.survivors[0].identity
	var formerURLs []string
	for _, m := range r.directory.Stores {
		formerURLs = append(formerURLs, m.PeerURLs...)
	}
	return datadir.WriteIdentity(dir, datadir.Identity{
		Format: pdpb.LevelMin, ClusterID: old.ClusterID, StoreID: old.StoreID, Name: old.Name, Mode: r.mode.String(),
		Starts: old.Starts, Joining: true, Founders: []pdpb.Store{r.Plan.Member}, Lineage: old.Descendant(formerURLs),
		WasSingleGroup: old.WasSingleGroup || old.Mode != r.mode.String(),
	})
}

// unseenTerms is more elections than a cluster holds without any survivor learning of them.
const unseenTerms = 1_000_000

// highestTerm returns the highest known term of the groups whose terms clients see, in either mode.
func (r *Recovery) highestTerm() (term uint64) {
	for _, s := range r.survivors {
		term = max(term, s.restored.Term, s.log.Group(raftid.PDGroup).Hard().Term, s.log.Group(raftid.FirstRegion).Hard().Term)
	}
	return term
}

func (r *Recovery) closeSurvivors() (err error) {
	for _, s := range r.survivors {
		err = errors.Join(err, s.close())
	}
	return err
}

func (r *Recovery) removeScratch() error {
	return errors.Join(r.closeSurvivors(), os.RemoveAll(r.scratch))
}

// Close removes the scratch files and an incomplete backup, and unlocks the directories in Options.From.
func (r *Recovery) Close() error {
	err := r.removeScratch()
	if r.backup != nil {
		err = errors.Join(err, r.backup.Close())
	}
	for _, lock := range r.locks {
		err = errors.Join(err, lock.Close())
	}
	return err
}
