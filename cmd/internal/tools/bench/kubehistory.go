package bench

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// updatedKinds have versions that a compaction discards. Events are written once, and live for an hour.
var updatedKinds = []resource{kubeLeases, kubeNodes, kubePods}

var updateShares = [resourceCount]float64{kubeLeases: leaseShare, kubeNodes: statusShare, kubePods: podShare}

// singleUpdates end the history. That is more entries than etcd applies between snapshots, so it can release the log of
// the bulk load before the trial.
const singleUpdates = 10_100

// historyBatch is one transaction: the updates numbered [from, to) of a kind.
type historyBatch struct {
	kind     resource
	from, to int64
	at       float64 // when the first one was due, in seconds
}

// historyBatches returns the realistic profile's updates during a period of a cluster's life, in the order of time.
func (o *KubeOptions) historyBatches(from, to time.Duration) (batches []historyBatch) {
	for _, kind := range updatedKinds {
		perSecond := updateShares[kind] / leaseShare * float64(o.Nodes) / leaseInterval.Seconds()
		// A transaction cannot write a key twice.
		size := int64(min(fillBatch, fillBytes/o.size(kind), o.count(kind, o.Nodes)))
		end := int64(perSecond * to.Seconds())
		for n := int64(perSecond * from.Seconds()); n < end; n += size {
			batches = append(batches, historyBatch{kind, n, min(n+size, end), float64(n) / perSecond})
		}
	}
	slices.SortStableFunc(batches, func(a, b historyBatch) int { return cmp.Compare(a.at, b.at) })
	return batches
}

// endSingly moves the last updates of leases to the end, each in a transaction of its own.
func endSingly(batches []historyBatch) []historyBatch {
	var bulk, single []historyBatch
	for _, b := range slices.Backward(batches) {
		if b.kind != kubeLeases || len(single) >= singleUpdates {
			bulk = append(bulk, b)
			continue
		}
		for n := b.to; n > b.from; n-- {
			single = append(single, historyBatch{b.kind, n - 1, n, b.at})
		}
	}
	all := append(single, bulk...)
	slices.Reverse(all)
	return all
}

// writeHistory writes, as fast as the store takes them, the two intervals before the first compaction. The warm-up
// adds the end of the second.
func (r *cycleRun) writeHistory(ctx context.Context, c *ControlPlane, conns []*clientv3.Client) (err error) {
	r.next, err = c.age(ctx, conns, historyMark{}, c.opts.historyBatches(0, compactInterval))
	if err != nil {
		return err
	}
	end := 2*compactInterval - time.Duration(r.Speed*float64(c.opts.WarmUp))
	r.history, err = c.age(ctx, conns, r.next, endSingly(c.opts.historyBatches(compactInterval, end)))
	return err
}

// age sends batches, and returns the mark that follows them.
func (c *ControlPlane) age(ctx context.Context, conns []*clientv3.Client, mark historyMark, batches []historyBatch) (historyMark, error) {
	var failed atomic.Int64
	var mu sync.Mutex // guards mark, the objects' revisions and Progress
	err := Each(ctx, fillConcurrent, int64(len(batches)), func(ctx context.Context, worker int, n int64) error {
		b, req := batches[n], &pb.TxnRequest{}
		var objects []*object
		for update := b.from; update < b.to; update++ {
			i := int(scatter(update, int64(len(c.objects[b.kind]))))
			objects = append(objects, c.objects[b.kind][i])
			req.Success = append(req.Success, c.put(b.kind, c.opts.key(b.kind, i, 0), 0, 0))
		}
		var resp *pb.TxnResponse
		err := Retry(ctx, &failed, func(ctx context.Context) (err error) {
			resp, err = pb.NewKVClient(conns[worker%len(conns)].ActiveConnection()).Txn(ctx, req)
			return err
		})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		revision := resp.GetHeader().GetRevision()
		for _, o := range objects {
			o.revision = max(o.revision, revision)
		}
		mark.revision = max(mark.revision, revision)
		mark.updates += b.to - b.from
		mark.bytes += (b.to - b.from) * int64(c.opts.size(b.kind))
		if c.opts.Progress != nil {
			c.opts.Progress(Progress{Phase: "writing history", Done: float64(n+1) / float64(len(batches)), Failed: failed.Swap(0)})
		}
		return nil
	})
	return mark, err
}
