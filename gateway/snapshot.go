package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
	"braid/gateway/dbfile"
	"braid/internal/backoff"
	"braid/mvcc"
	"braid/router"
	"braid/watchsvc"
)

const (
	// snapshotChunkBytes is etcd's.
	snapshotChunkBytes = 32 << 10
	// snapshotLargeChunkBytes applies once that much has been sent over gRPC's own transport. gRPC queues only 64 KiB or
	// one message, so on a saturated node each small chunk waits for a turn behind all other requests.
	snapshotLargeChunkBytes = 512 << 10
	// snapshotDeletedBytesMax bounds the memory for the deletions of a snapshot's revision.
	snapshotDeletedBytesMax = 32 << 20
	// snapshotsMax bounds the snapshots that are made at one time.
	snapshotsMax = 2
	// snapshotStepTimeout is how long a snapshot waits for one page while the placement group has a quorum. It
	// outlasts a region's large operation.
	snapshotStepTimeout = 5 * time.Minute
	snapshotLogEvery    = 10 * time.Second
)

// Snapshot sends the store as the database file of an etcd that was compacted at the revision of the
// snapshot. The file is made first, from all regions, in a temporary folder.
func (m *maintenanceServer) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	// It takes long, so it does not hold up the end of the server.
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	m.s.receivers.Go(func() {
		select {
		case <-m.s.stopping:
			cancel(rpctypes.ErrGRPCStopped)
		case <-ctx.Done():
		}
	})
	local, err := m.orLocal(ctx, func(ctx context.Context) error { return m.s.confirm(ctx, snapshotStepTimeout) })
	if err == nil {
		err = m.s.check(ctx, rootOr(auth.Backup))
	}
	if err != nil {
		return toStatus(cmp.Or(context.Cause(ctx), err))
	}
	if !m.s.beginSnapshot(ctx) {
		return status.Errorf(codes.ResourceExhausted, "braid: this member is making %d snapshots already", snapshotsMax)
	}
	made := sync.OnceFunc(func() { <-m.s.snapshots.making })
	defer made()
	defer m.s.snapshots.files.Add(-1)
	log := m.s.cfg.Logger
	if addr := auth.ClientAddress(stream.Context()); addr != "" {
		log = log.With(zap.String("remote", addr))
	}
	err = m.snapshot(ctx, stream, local, made, log)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	log.Warn("failed to send a database snapshot", zap.Error(err))
	return toStatus(snapshotError(err))
}

// snapshotError gives what can only happen to a snapshot its code.
func snapshotError(err error) error {
	if errors.Is(err, dbfile.ErrNoSpace) || errors.Is(err, syscall.ENOSPC) {
		return status.Errorf(codes.ResourceExhausted, `braid: no space for the snapshot in the data directory of this member: %v; use "braid backup", which needs none`, err)
	}
	return err
}

func (m *maintenanceServer) snapshot(ctx context.Context, stream pb.Maintenance_SnapshotServer, local bool, made func(), log *zap.Logger) error {
	cfg, began := &m.s.cfg, time.Now()
	file, err := dbfile.New(ctx, cfg.SnapshotDir(), cfg.SnapshotSpace)
	if err != nil {
		return err
	}
	defer func() {
		if cerr := file.Close(); cerr != nil {
			log.Warn("failed to remove a database snapshot", zap.Error(cerr))
		}
	}()
	file.Job = cfg.Background.Begin("snapshot")
	log.Info("creating a database snapshot")
	defer m.logSnapshotProgress(ctx, log)()
	var meta dbfile.Meta
	if !local {
		local, err = m.orLocal(ctx, func(ctx context.Context) (err error) {
			if err := m.checkSpace(ctx, file, log); err != nil {
				return err
			}
			meta, err = m.exportCurrent(ctx, file)
			return err
		})
	}
	if local {
		meta, err = m.exportLocal(ctx, file, log)
	}
	if err != nil {
		return err
	}
	version := cfg.Cluster.StorageVersion()
	meta.Auth = auth.Records(meta.Auth)
	meta.Index, meta.Term, meta.Version = cfg.Cluster.RaftAppliedIndex(), cfg.Cluster.RaftTerm(), version
	if cfg.RegionReplicas != nil {
		meta.RegionReplicas = cfg.RegionReplicas()
	}
	if err := file.Finish(meta); err != nil {
		return err
	}
	m.s.snapshots.bytes.Store(file.Size())
	made()
	log = log.With(zap.Int64("total-bytes", file.Size()), zap.String("storage-version", version))
	log.Info("sending database snapshot to client", zap.Duration("made-in", time.Since(began)))
	to := m.s.trafficOf(ctx)
	defer m.s.transfers.start(to, nil, nil).end()
	send := func(r *pb.SnapshotResponse) error {
		to.progress()
		if err := ctx.Err(); err != nil {
			return err
		}
		return stream.Send(r)
	}
	out := &snapshotChunks{send: send, version: version, left: file.Size(), sum: sha256.New(), mayGrow: grpcConn(ctx) != nil}
	if _, err := file.WriteTo(out); err != nil {
		return err
	}
	if err := out.flush(); err != nil {
		return err
	}
	sum := out.sum.Sum(nil)
	log.Info("sending database sha256 checksum to client", zap.Int("checksum-size", len(sum)))
	if err := stream.Send(&pb.SnapshotResponse{Blob: sum, Version: version}); err != nil {
		return err
	}
	m.s.metrics.snapshots.Observe(time.Since(began).Seconds())
	log.Info("successfully sent database snapshot to client", zap.Duration("took", time.Since(began)))
	return nil
}

// logSnapshotProgress tells the operator what etcd's responses have no field for, until stop is called.
func (m *maintenanceServer) logSnapshotProgress(ctx context.Context, log *zap.Logger) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	m.s.receivers.Go(func() {
		for began := time.Now(); backoff.Sleep(ctx, snapshotLogEvery) == nil; {
			log.Info("database snapshot in progress", zap.Duration("elapsed", time.Since(began)),
				zap.String("held-back-by", string(m.s.cfg.Background.HeldBack())))
		}
	})
	return stop
}

// checkSpace refuses a snapshot that cannot fit, before it has filled the disk. If the size is unknown, the file's own
// checks still keep the disk's reserve free.
func (m *maintenanceServer) checkSpace(ctx context.Context, file *dbfile.Writer, log *zap.Logger) error {
	if m.s.cfg.LiveBytes == nil {
		return nil
	}
	if m.s.cfg.StoredBytes != nil {
		bound, known := m.s.cfg.StoredBytes(ctx)
		if known && file.CheckSpace(bound) == nil {
			return nil // measuring takes a read of every region
		}
	}
	bytes, err := m.s.cfg.LiveBytes(ctx)
	if err != nil {
		log.Warn("failed to estimate the size of a database snapshot", zap.Error(err))
		return nil
	}
	return file.CheckSpace(bytes)
}

// orLocal runs a step that needs the placement group. local means that the group has no quorum, and the member's
// own state must do.
func (m *maintenanceServer) orLocal(ctx context.Context, step func(context.Context) error) (local bool, err error) {
	if err = m.s.whileQuorum(ctx, step); !errors.Is(err, errNoQuorum) {
		return false, err
	}
	return true, nil
}

// addDeletions adds the tombstones of the file's revision, and reports whether they are known.
func (m *maintenanceServer) addDeletions(ctx context.Context, file *dbfile.Writer, rev mvcc.Revision) (whole bool, err error) {
	cfg := &m.s.cfg
	keys, err := Deletions(cfg.Watches, cfg.Auth)(ctx, rev, snapshotDeletedBytesMax)
	if err != nil {
		cfg.Logger.Info("the snapshot lacks the deletions of its revision; a watch from it will be canceled as compacted", zap.Error(err))
		return false, nil
	}
	for _, key := range keys {
		if err := file.Key(&mvcc.Version{Key: key, Mod: rev}); err != nil {
			return false, err
		}
	}
	return true, nil
}

// Deletions returns a function that reads the keys that an export's revision deleted (W6).
func Deletions(hub *watchsvc.Hub, users *auth.Store) func(ctx context.Context, rev mvcc.Revision, bytesMax int) ([][]byte, error) {
	return func(ctx context.Context, rev mvcc.Revision, bytesMax int) ([][]byte, error) {
		if users.PartialRevision() == rev {
			return nil, errors.New("the cluster was restored without them")
		}
		return hub.Deletions(ctx, rev, bytesMax)
	}
}

// exportCurrent fills the file with everything that was acknowledged before the call.
func (m *maintenanceServer) exportCurrent(ctx context.Context, file *dbfile.Writer) (meta dbfile.Meta, err error) {
	cfg := &m.s.cfg
	begin := func(rev mvcc.Revision) error {
		err := file.Begin(rev)
		if err == nil {
			meta.Whole, err = m.addDeletions(ctx, file, rev)
		}
		return err
	}
	if err := cfg.KV.Export(ctx, file, router.ExportOptions{PageTimeout: snapshotStepTimeout, Begin: begin, Job: file.Job}); err != nil {
		return meta, err
	}
	mctx, cancel := context.WithTimeout(ctx, snapshotStepTimeout)
	defer cancel()
	meta.Members, err = cfg.Cluster.Members(mctx, true)
	if err == nil {
		meta.Auth, err = cfg.Auth.Settings(mctx)
	}
	return meta, timeUp(err, mctx, ctx)
}

// exportLocal fills the file without a quorum, as etcd always does.
func (m *maintenanceServer) exportLocal(ctx context.Context, file *dbfile.Writer, log *zap.Logger) (meta dbfile.Meta, err error) {
	cfg := &m.s.cfg
	rev, err := cfg.ExportLocal(ctx, file.Begin, file)
	if err != nil {
		return meta, fmt.Errorf("braid: no quorum, and the reachable members cannot make a snapshot: %w", err)
	}
	// The member may have caught up since the request was authorized, and so have exported newer state.
	if err := m.s.check(ctx, rootOr(auth.Backup)); err != nil {
		return meta, err
	}
	log.Warn("no quorum; the snapshot holds the state of the reachable members and is possibly stale", zap.Int64("revision", rev))
	meta.Auth = cfg.Auth.LocalSettings()
	meta.Members, err = cfg.Cluster.Members(ctx, false)
	return meta, err
}

// snapshotChunks sends what is written to it in messages.
type snapshotChunks struct {
	send    func(*pb.SnapshotResponse) error
	version string
	left    int64 // bytes that are still to be sent
	sent    int64
	mayGrow bool
	sum     hash.Hash
	buf     []byte
}

// Write implements io.Writer.
func (c *snapshotChunks) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		size := snapshotChunkBytes
		if c.mayGrow && c.sent >= snapshotLargeChunkBytes {
			size = snapshotLargeChunkBytes
		}
		if c.buf == nil {
			c.buf = make([]byte, 0, size)
		}
		k := min(len(b), size-len(c.buf))
		c.buf, b = append(c.buf, b[:k]...), b[k:]
		if len(c.buf) == size {
			if err := c.flush(); err != nil {
				return n - len(b), err
			}
		}
	}
	return n, nil
}

func (c *snapshotChunks) flush() error {
	if len(c.buf) == 0 {
		return nil
	}
	blob := c.buf
	c.buf = nil // gRPC may still have it when Send returns
	c.sum.Write(blob)
	c.left -= int64(len(blob))
	c.sent += int64(len(blob))
	return c.send(&pb.SnapshotResponse{RemainingBytes: uint64(c.left), Blob: blob, Version: c.version})
}
