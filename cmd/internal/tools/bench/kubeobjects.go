package bench

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// resource is a kind of Kubernetes object.
type resource int

const (
	kubeEvents resource = iota
	kubeLeases
	kubeNodes
	kubePods
	resourceCount
)

// resources gives each kind's directory.
var resources = [resourceCount]struct{ dir string }{
	kubeEvents: {"events/"},
	kubeLeases: {"leases/kube-node-lease/"},
	kubeNodes:  {"minions/"},
	kubePods:   {"pods/"},
}

// object is what the API servers have cached of a key.
type object struct {
	mu         sync.Mutex // held during a write
	revision   int64      // 0 if the key does not exist
	generation int        // changes the name when a pod is replaced
}

// ControlPlane simulates the storage traffic of a Kubernetes cluster. It remembers the objects it
// wrote, so successive trials add only those of new nodes. Its methods must not be called concurrently.
type ControlPlane struct {
	opts    KubeOptions
	target  Target
	noise   []byte // values are cut from it
	values  [resourceCount]valueSource
	owned   bool // the prefix was found empty
	objects [resourceCount][]*object
	events  atomic.Int64 // names the next event
	leases  [apiServers]eventLease
	cycles  *cycleRun   // nil unless it runs KubeCycles
	checked *checkedRun // nil unless it runs a KubeRun
}

// NewControlPlane validates the options. It sends nothing yet.
func NewControlPlane(target Target, opts KubeOptions) (*ControlPlane, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	c := &ControlPlane{opts: opts, target: target, noise: make([]byte, 16<<20)}
	_, err := cryptorand.Read(c.noise)
	for r := range resourceCount {
		c.values[r] = newValueSource(opts.size(r), opts.Profile == RealisticProfile || opts.Profile == LargePodsProfile, c.noise)
	}
	return c, err
}

// key sorts by node, so that the objects of the first nodes form a range, unless a Store has namespaces.
func (o *KubeOptions) key(r resource, index, generation int) string {
	return o.keyIn(resources[r].dir, index, generation)
}

func (o *KubeOptions) keyIn(dir string, index, generation int) string {
	path := o.Prefix + dir
	if o.Store != (KubeStore{}) {
		path = namespace(o.Prefix, dir, index/namespaceRun%o.Store.namespaces(dir))
	}
	return fmt.Sprintf("%sobject-%09d-%08x", path, index, generation)
}

// count is the number of long-lived objects of a kind.
func (o *KubeOptions) count(r resource, nodes int) int {
	switch r {
	case kubeEvents:
		return 0
	case kubePods:
		if o.Store != (KubeStore{}) {
			return o.content.Pods
		}
		return nodes * o.PodsPerNode
	}
	if o.Profile == LargePodsProfile {
		return 0
	}
	return nodes
}

// Splits returns the boundaries of eight regions: one for other keys, one for each kind, and three
// more for pods, at 1, 2 and 4 times o.Nodes. A Store has one region for each namespace instead.
func (o *KubeOptions) Splits() (keys []string) {
	if o.Store != (KubeStore{}) {
		return o.Store.splits(o.Prefix)
	}
	for _, r := range resources {
		keys = append(keys, o.Prefix+r.dir)
	}
	for i := range 3 {
		keys = append(keys, o.key(kubePods, o.count(kubePods, o.Nodes<<i), 0))
	}
	return keys
}

// put writes a value that begins with the time at which the write was due.
func (c *ControlPlane) put(r resource, key string, due time.Duration, lease int64) *pb.RequestOp {
	value := c.values[r].next()
	binary.BigEndian.PutUint64(value, uint64(due))
	return putOp(key, value, lease)
}

func putOp(key string, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}}}
}

// populate creates the objects that a cluster of this size lacks, and deletes those of a larger one.
func (c *ControlPlane) populate(ctx context.Context, conns []*clientv3.Client, nodes int) error {
	if !c.owned {
		ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
		defer cancel()
		resp, err := conns[0].Get(ctx, c.opts.Prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if resp.Count > 0 {
			return fmt.Errorf("prefix %q already holds %d keys; choose an unused one, or delete them if an earlier run left them", c.opts.Prefix, resp.Count)
		}
		c.owned = true
	}
	for r := range resourceCount {
		if err := c.shrink(ctx, conns[0], r, c.opts.count(r, nodes)); err != nil {
			return err
		}
		have := len(c.objects[r])
		added := make([]*object, max(c.opts.count(r, nodes)-have, 0))
		err := c.create(ctx, conns, have, have+len(added), c.values[r], func(i int) string { return c.opts.key(r, i, 0) },
			func(i int, revision int64) { added[i-have] = &object{revision: revision} })
		if err != nil {
			return err
		}
		c.objects[r] = append(c.objects[r], added...)
	}
	return nil
}

// create writes the objects numbered [from, to) in large transactions, each within one run of a namespace.
func (c *ControlPlane) create(ctx context.Context, conns []*clientv3.Client, from, to int, values valueSource, key func(int) string, created func(i int, revision int64)) error {
	if from >= to {
		return nil
	}
	batch := namespaceRun
	for batch > 1 && (batch*values.size > fillBytes || namespaceRun%batch != 0) {
		batch--
	}
	return bulkWrite(ctx, conns, int64((to-1)/batch-from/batch+1), c.opts.Progress, func(ctx context.Context, conn *clientv3.Client, n int64) error {
		start := (from/batch + int(n)) * batch
		first, req := max(start, from), &pb.TxnRequest{}
		for i := first; i < min(start+batch, to); i++ {
			req.Success = append(req.Success, putOp(key(i), values.next(), 0))
		}
		resp, err := pb.NewKVClient(conn.ActiveConnection()).Txn(ctx, req)
		for i := range req.Success {
			created(first+i, resp.GetHeader().GetRevision())
		}
		return err
	})
}

// eventLease is the lease that one API server attaches to events, with kube-apiserver's defaults.
type eventLease struct {
	mu      sync.Mutex
	id      int64
	uses    int
	granted time.Time
	all     []clientv3.LeaseID // for Delete
}

func (l *eventLease) get(ctx context.Context, conn *clientv3.Client) (int64, error) {
	const ttl, reuse, usesMax = time.Hour, time.Minute, 1000
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.uses == usesMax || time.Since(l.granted) > reuse {
		resp, err := conn.Grant(ctx, int64((ttl + reuse).Seconds()))
		if err != nil {
			return 0, err
		}
		l.id, l.uses, l.granted = int64(resp.ID), 0, time.Now()
		l.all = append(l.all, resp.ID)
	}
	l.uses++
	return l.id, nil
}
