package etcddir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3alarm"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// etcd's defaults. Only etcd 3.4 logs passwords that still need hashing.
const (
	minLeaseSeconds = 2
	bcryptCost      = 10
)

// Replay copies the database to the new file path and applies the unapplied entries to the copy.
func (l *Log) Replay(ctx context.Context, path string, log *zap.Logger) (err error) {
	if err := copyFile(ctx, l.dir.Database(), path); err != nil {
		return err
	}
	// etcd's storage reports damage and I/O errors by logging at the panic and fatal levels. It may hold locks then,
	// so it is closed only after an ordinary return.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("failed to replay the WAL: %v", p)
		}
	}()
	quiet := log.WithOptions(zap.WithFatalHook(zapcore.WriteThenPanic))
	if log.Level() < zap.ErrorLevel {
		quiet = quiet.WithOptions(zap.IncreaseLevel(zap.ErrorLevel))
	}
	tokens, err := auth.NewTokenProvider(quiet, "", nil, 0)
	if err != nil {
		return err
	}
	cfg := backend.DefaultBackendConfig(quiet)
	cfg.Path, cfg.UnsafeNoFsync, cfg.BatchInterval = path, true, time.Hour // no commits in the background
	o := apply.ApplierOptions{
		Logger: quiet, Backend: backend.New(cfg), Cluster: membership.NewCluster(quiet), RaftStatus: noRaft{},
		QuotaBackendBytesCfg: -1, WarningApplyDuration: math.MaxInt64,
	}
	o.Lessor = lease.NewLessor(quiet, o.Backend, o.Cluster, lease.LessorConfig{MinLeaseTTL: minLeaseSeconds, CheckpointPersist: true})
	o.KV = mvcc.NewStore(quiet, o.Backend, o.Lessor, mvcc.StoreConfig{})
	o.AuthStore = auth.NewAuthStore(quiet, schema.NewAuthBackend(quiet, o.Backend), tokens, bcryptCost)
	if o.AlarmStore, err = v3alarm.NewAlarmStore(quiet, schema.NewAlarmBackend(quiet, o.Backend)); err == nil {
		err = l.applyTail(ctx, apply.NewUberApplier(o), log)
	}
	o.Lessor.Stop()
	return errors.Join(err, o.KV.Close(), o.AuthStore.Close(), o.Backend.Close())
}

func (l *Log) applyTail(ctx context.Context, applier apply.UberApplier, log *zap.Logger) error {
	// etcd logs a request before checking it, so rejected ones are normal.
	rejected := map[string]int{}
	for _, e := range l.tail {
		if err := ctx.Err(); err != nil {
			return err
		}
		if e.GetType() != raftpb.EntryNormal || len(e.Data) == 0 || isV2(e.Data) {
			continue
		}
		r := &pb.InternalRaftRequest{}
		if err := proto.Unmarshal(e.Data, r); err != nil {
			return fmt.Errorf("WAL entry %d: %w", e.GetIndex(), err)
		}
		if r.Authenticate != nil || r.ClusterVersionSet != nil || r.ClusterMemberAttrSet != nil || r.DowngradeInfoSet != nil {
			continue // tokens and cluster attributes are not imported
		}
		if res := applier.Apply(&apply.InternalRaftRequestWrapper{InternalRaftRequest: r}, membership.ApplyBoth); res.Err != nil {
			rejected[res.Err.Error()]++
		}
	}
	log.Info("replayed etcd's WAL", zap.Int("entries", len(l.tail)), zap.Any("rejected-requests", rejected))
	return nil
}

// isV2 recognizes a request to the v2 store, where etcd 3.4 and 3.5 publish member attributes. Bare or wrapped, it
// has field 2, which no v3 request has. Its other fields could be mistaken for a v3 request's.
func isV2(data []byte) bool {
	for {
		field, _, n := protowire.ConsumeField(data)
		if n < 0 || field == 2 {
			return n >= 0
		}
		data = data[n:]
	}
}

// noRaft fills the headers of the responses, which are discarded.
type noRaft struct{}

func (noRaft) MemberID() types.ID     { return 0 }
func (noRaft) Leader() types.ID       { return 0 }
func (noRaft) CommittedIndex() uint64 { return 0 }
func (noRaft) AppliedIndex() uint64   { return 0 }
func (noRaft) Term() uint64           { return 0 }

func copyFile(ctx context.Context, from, to string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		_, err = io.CopyN(dst, src, 64<<20)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, ctx.Err(), dst.Close())
}
