package standby

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
)

const (
	pageKeys, pageBytes = 4096, 2 << 20
	// waitEvery is how often a cut-over looks whether the follower has caught up.
	waitEvery = 5 * time.Millisecond
)

// proof compares the local replica with the source (H6). Each page of keys is compared at a recent revision, so
// that a compaction of the source does not matter. A watch of the proof's own compares every revision from before the
// first page. What remains to be compared behind the fence is therefore only the end of that watch.
type proof struct {
	source  *changes.Source
	replica Replica
	engine  mvcc.Reader
	// compared is the revision through which the changes are equal.
	compared atomic.Int64
}

func differs(format string, args ...any) error {
	return standbypb.Refusal("the standby differs from its source: " + fmt.Sprintf(format, args...))
}

// retained returns an error if MVCC GC may have removed what was just read at rev (C1).
func (p *proof) retained(rev mvcc.Revision) error {
	if p.replica.Applied().Floor > rev {
		return fmt.Errorf("revision %d was removed from the local replica during the comparison", rev)
	}
	return nil
}

// compareChanges runs until ctx ends or a revision differs.
func (p *proof) compareChanges(ctx context.Context, stream *changes.Stream) error {
	for {
		list, err := stream.Next(ctx, importBytes)
		if err != nil {
			return err
		}
		first, last := list[0].Number, list[len(list)-1].Number
		if err := p.replica.WaitRevision(ctx, last); err != nil {
			return err
		}
		local := make([]changes.Cursor, len(list))
		err = p.engine.Events(ctx, first, last, mvcc.Span{}, func(v *mvcc.Version) error {
			local[v.Mod-first].Add(v)
			return nil
		})
		if err = cmp.Or(err, p.retained(first)); err != nil {
			return err
		}
		for i, c := range local {
			if c.Revision = list[i].Number; c != list[i].Cursor() {
				return differs("revision %d has other changes", c.Revision)
			}
		}
		p.compared.Store(int64(last))
	}
}

// await returns once the changes through rev are applied and equal.
func (p *proof) await(ctx context.Context, rev mvcc.Revision) error {
	if err := task.Poll(ctx, waitEvery, func() bool { return mvcc.Revision(p.compared.Load()) >= rev }); err != nil {
		return err
	}
	return p.replica.WaitRevision(ctx, rev)
}

// compareKeys compares all keys, and returns their number.
func (p *proof) compareKeys(ctx context.Context, progress func(keys int64)) (keys int64, err error) {
	for from := []byte{0}; from != nil; {
		rev := mvcc.Revision(p.compared.Load())
		if err := p.replica.WaitRevision(ctx, rev); err != nil {
			return 0, err
		}
		n, next, err := p.comparePage(ctx, from, rev)
		switch {
		case changes.Is(err, rpctypes.ErrCompacted):
			err = p.await(ctx, rev+1)
		case err == nil:
			keys, from = keys+n, next
			progress(keys)
		}
		if err != nil {
			return 0, err
		}
	}
	return keys, nil
}

// comparePage returns the first key of the next page, or nil. The local keys choose the page's end, because etcd
// counts all keys of the range that it is asked for.
func (p *proof) comparePage(ctx context.Context, from []byte, rev mvcc.Revision) (keys int64, next []byte, err error) {
	var local []mvcc.Version
	size := 0
	err = p.engine.Scan(mvcc.Span{Start: from}, rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		if len(local) == pageKeys || size >= pageBytes {
			next = bytes.Clone(v.Key)
			return false
		}
		kept := *v
		kept.Key, kept.Value = bytes.Clone(v.Key), bytes.Clone(v.Value)
		local, size = append(local, kept), size+len(v.Key)+len(v.Value)
		return true
	})
	if err = cmp.Or(err, p.retained(rev)); err != nil {
		return 0, nil, err
	}
	req := &pb.RangeRequest{Key: from, RangeEnd: next, Revision: int64(rev), Limit: int64(len(local)) + 1}
	if next == nil {
		req.RangeEnd = []byte{0}
	}
	var resp *pb.RangeResponse
	if err := p.source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		resp, err = pb.NewKVClient(conn).Range(ctx, req)
		return err
	}); err != nil {
		return 0, nil, err
	}
	for i, kv := range resp.Kvs {
		remote := mvcc.Version{Key: kv.Key, Value: kv.Value, Mod: mvcc.Revision(kv.ModRevision), Create: mvcc.Revision(kv.CreateRevision), Version: kv.Version, Lease: kv.Lease}
		if i < len(local) && bytes.Compare(local[i].Key, kv.Key) < 0 {
			return 0, nil, differs("only the standby has key %.64q at revision %d", local[i].Key, rev)
		}
		if i == len(local) || !sameVersion(&local[i], &remote) {
			return 0, nil, differs("key %.64q is missing or different at revision %d", kv.Key, rev)
		}
	}
	if len(resp.Kvs) < len(local) {
		return 0, nil, differs("only the standby has key %.64q at revision %d", local[len(resp.Kvs)].Key, rev)
	}
	return int64(len(local)), next, nil
}

// checkLeases refuses a source with a key whose lease does not exist. Its copy has one (H8), and would expire.
func (p *proof) checkLeases(ctx context.Context) error {
	local, err := localLeases(p.engine)
	if err != nil {
		return err
	}
	listed, err := p.source.Leases(ctx, listedOnly(maps.Clone(local.TTL)))
	if err == nil {
		err = p.await(ctx, listed.Through)
	}
	if err != nil {
		return err
	}
	maps.DeleteFunc(local.TTL, func(id, _ int64) bool { return listed.TTL[id] > 0 })
	var orphan error
	err = p.engine.Attached(slices.Sorted(maps.Keys(local.TTL)), mvcc.Span{}, func(id int64, key []byte) bool {
		var head mvcc.Version
		if head, _, orphan = p.engine.Head(key, mvcc.Latest); orphan == nil && head.Lease == id && head.Mod <= listed.From {
			orphan = standbypb.Refusal(fmt.Sprintf("the source's key %.200q names lease %x, which does not exist there: delete the key, or put it again", key, uint64(id)))
		}
		return orphan == nil
	})
	return cmp.Or(err, orphan)
}

// awaitLeases returns the number of leases, once the local records are those of the fenced source.
func (p *proof) awaitLeases(ctx context.Context) (int, error) {
	began := time.Now()
	local, err := localLeases(p.engine)
	if err != nil {
		return 0, err
	}
	if len(local.TTL) <= lookupsFenced {
		local.TTL = nil
	}
	listed, err := p.source.Leases(ctx, listedOnly(local.TTL))
	// The follower may have to finish one listing, and then make another.
	for end := time.Now().Add(3*time.Second + 4*time.Since(began)); err == nil; err = task.Sleep(ctx, 2*waitEvery) {
		local, err = localLeases(p.engine)
		id := firstDifference(local, listed)
		if err != nil || id == 0 {
			return len(local.TTL), err
		}
		if time.Now().After(end) {
			return 0, differs("lease %x is missing on one side, or has another TTL, or can be renewed on only one", uint64(id))
		}
	}
	return 0, err
}

// firstDifference returns a lease that differs, or 0.
func firstDifference(local, listed changes.Leases) int64 {
	for _, leases := range []map[int64]int64{local.TTL, listed.TTL} {
		for id := range leases {
			retired, told := listed.Retired[id]
			if local.TTL[id] != listed.TTL[id] || told && local.Retired[id] != retired {
				return id
			}
		}
	}
	return 0
}
