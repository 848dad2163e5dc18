package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/dirhandle"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/disk/diskwatch"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/peering"
	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
	"braid/mvcc/engine"
	"braid/raftstore/wal"
)

const firstSegmentBytes = 1 << 20

// openDataDir locks and prepares the data directory, and finds out which member this node is.
func (n *Node) openDataDir(ctx context.Context, ports *ports) (*peering.Startup, error) {
	n.registry.MustRegister(n.cfg.MisreadMetric())
	if err := checkFounding(n.cfg); err != nil {
		return nil, err
	}
	lock, err := datadir.Lock(n.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	n.onClose(func(context.Context) error { return lock.Close() })
	n.dataDir, err = dirhandle.Open(n.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	n.onClose(func(context.Context) error { return n.dataDir.Close() })
	if n.tuning.onBound != nil {
		n.tuning.onBound()
	}
	if err := n.recoverDataDir(ctx); err != nil {
		return nil, err
	}
	startup, err := n.openIdentity(ctx, ports)
	if err != nil {
		return nil, err
	}
	datadir.Restrict(n.cfg.DataDir, n.log)
	if err := os.RemoveAll(snapshotDir(n.cfg)); err != nil {
		return nil, fmt.Errorf("cannot remove unfinished snapshots: %w", err)
	}
	return startup, nil
}

// checkFounding precedes the creation of the data directory, whose name may be the mistake.
func checkFounding(cfg *config.Config) error {
	misread := cfg.CheckUnderstood()
	if misread == nil || !cfg.NewCluster() || mayListMembers(cfg.DataDir) {
		return nil
	}
	if recovering, err := recovery.Committed(cfg.DataDir); recovering || err != nil {
		return err
	}
	return misread
}

// openFolder returns a handle of a folder of the data directory, which it creates if necessary.
func (n *Node) openFolder(name string) (*dirhandle.Folder, error) {
	err := wal.OS.MkdirAll(filepath.Join(n.cfg.DataDir, name))
	if err != nil {
		return nil, err
	}
	dir, err := n.dataDir.OpenFolder(name)
	if err != nil {
		return nil, err
	}
	n.onClose(func(context.Context) error { return dir.Close() })
	return dir, nil
}

// snapshotDir is where snapshots for clients are made. Its content belongs to one run of the process.
func snapshotDir(cfg *config.Config) string { return filepath.Join(cfg.DataDir, "snapshots") }

// scratchDir is snapshotDir wherever the data directory is now. A deleted one takes no files, so its path is used again.
func scratchDir(dataDir *dirhandle.Dir, cfg *config.Config) string {
	dir := dataDir.Locate(snapshotDir(cfg))
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrNotExist) {
		return snapshotDir(cfg)
	}
	return dir // making the snapshot reports any other error
}

// openStorage recovers the log and the state engine.
func (n *Node) openStorage(ctx context.Context) (err error) {
	disk := diskspace.Config{Dir: n.cfg.DataDir, Locate: n.dataDir.Locate, Headroom: max(n.cfg.DiskHeadroomBytes, 0), Usage: n.tuning.diskUsage, Logger: n.log}
	if n.space, err = store.OpenSpace(disk, n.tuning.segmentBytes); err != nil {
		return err
	}
	began := time.Now()
	walDir, err := n.openFolder(datadir.WALDir)
	if err != nil {
		return fmt.Errorf("cannot open the log: %w", err)
	}
	logFS := cmp.Or(n.tuning.logFS, wal.NewFS(walDir, !n.cfg.UnsafeNoFsync))
	if n.cfg.UnsafeNoFsync {
		logFS = wal.NoSync(logFS)
	}
	log, err := wal.Open(walDir.Path(), wal.Options{
		OnFatal: func(err error) { n.fail(fmt.Errorf("the log cannot be written: %w", err)) },
		OnSync: func(took time.Duration, records, bytes int) {
			n.metrics.onSync(took, records, bytes)
			n.background.ObserveSync(took)
			n.diskMeter.ObserveSync(took, bytes)
			n.space.Wrote(bytes)
		},
		OnWrite: n.metrics.onWALWrite, Logger: n.log, FS: logFS,
		SegmentBytes: n.space.SegmentBytes(), FirstSegmentBytes: firstSegmentBytes, AwaitSpace: n.space.WAL.Await,
		CacheBytes: n.logCacheBytes(), QueueBytesMax: n.memory.Queue,
	})
	if err != nil {
		return fmt.Errorf("cannot open the log: %w", err)
	}
	walTook := time.Since(began)
	n.wal = log
	n.metrics.registerWALEntries(log)
	n.onClose(func(context.Context) error { return log.Close() })
	if err := n.repair.Open(ctx, n.repairConfig(), n.registry, n.fail); err != nil {
		return err
	}
	stateDir, err := n.openFolder(datadir.StateDir)
	if err != nil {
		return fmt.Errorf("cannot open the state engine: %w", err)
	}
	n.repair.Store.Pin(stateDir.Dir)
	eng, err := engine.Open(engine.Options{
		Dir: stateDir.Path(), Logger: n.log,
		MemTableBytes: min(n.memTableBytes(), n.space.UnflushedBytesMax()), Space: n.space.Data,
		TableBytesMax: n.space.Data.Status().TableBytes(), FS: cmp.Or(n.tuning.stateFS, stateDir.EngineFS()),
		CacheBytes: n.memory.BlockCache, SummaryBytes: n.memory.Summaries, OnCommit: n.metrics.onCommit,
		Budget: n.background, LogIsShort: n.space.WAL.Short,
		OnCorrupt: n.repair.OnDamaged, TolerateCorruption: n.repair.Store.Damaged(),
		OnFlush: n.host.Flushed,
		OnFatal: func(err error) { n.fail(fmt.Errorf("the state engine failed: %w", err)) },
	})
	if err != nil {
		return fmt.Errorf("cannot open the state engine: %w", err)
	}
	n.engine = eng
	n.onClose(func(context.Context) error { return eng.Close() })
	if err := n.repair.DropDiverged(eng); err != nil {
		return err
	}
	n.log.Info("recovered Raft groups from the WAL", zap.Int("groups", len(log.Groups())), zap.Duration("took", time.Since(began)),
		zap.Duration("wal-took", walTook))
	n.disk = diskwatch.New(n.cfg.ElectionTimeout(), n.log,
		diskwatch.Source{Name: "wal", Wait: log.DiskWait, Gone: log.Gone}, diskwatch.Source{Name: "engine", Wait: eng.DiskWait})
	// The log halts once a file is missing without which the next start would fail.
	identity := func() (string, error) { return datadir.FindMissingIdentity(n.dataDir) }
	finders := []func() (string, error){log.FindMissing, eng.Needed.FindMissing, stateDir.FindMissing, identity}
	search := task.NewGroup()
	n.onClose(func(context.Context) error { search.Close(); return nil })
	search.Go(diskwatch.Search{Finders: finders, Found: log.SetGone, Logger: n.log}.Run)
	return nil
}

func (n *Node) repairConfig() repair.Config {
	table := n.identity.Table
	return repair.Config{
		Dir: n.cfg.DataDir, Self: n.self, Logger: n.log,
		FreeBytes:    func() (uint64, error) { return uint64(max(n.space.Data.Sample().Spare(), 0)), nil },
		Unreplicated: len(admission.Members(&n.identity)) <= 1 || table != nil && table.Replicas == 1,
		LogStart:     func(id raftid.GroupID) uint64 { return n.wal.Group(id).Start().Index },
	}
}
