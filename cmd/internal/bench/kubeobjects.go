package bench

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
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

// resources gives each kind's directory and the size of its objects in bytes.
var resources = [resourceCount]struct {
	dir  string
	size int
}{
	kubeEvents: {"events/", 700},
	kubeLeases: {"leases/kube-node-lease/", 500},
	kubeNodes:  {"minions/", 6 << 10},
	kubePods:   {"pods/", 4 << 10},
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
	owned   bool   // the prefix was found empty
	objects [resourceCount][]*object
	events  atomic.Int64 // names the next event
	leases  [apiServers]eventLease
}

// NewControlPlane validates the options. It sends nothing yet.
func NewControlPlane(target Target, opts KubeOptions) (*ControlPlane, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	c := &ControlPlane{opts: opts, target: target, noise: make([]byte, 16<<20)}
	_, err := cryptorand.Read(c.noise)
	return c, err
}

// key sorts by node, so that the objects of the first nodes form a range.
func (o *KubeOptions) key(r resource, index, generation int) string {
	return fmt.Sprintf("%s%sobject-%09d-%08x", o.Prefix, resources[r].dir, index, generation)
}

// count is the number of long-lived objects of a kind.
func (o *KubeOptions) count(r resource, nodes int) int {
	switch r {
	case kubeEvents:
		return 0
	case kubePods:
		return nodes * o.PodsPerNode
	}
	return nodes
}

// Splits returns the boundaries of eight regions: one for other keys, one for each kind, and three
// more for pods, at 1, 2 and 4 times o.Nodes.
func (o *KubeOptions) Splits() (keys []string) {
	for _, r := range resources {
		keys = append(keys, o.Prefix+r.dir)
	}
	for i := range 3 {
		keys = append(keys, o.key(kubePods, o.count(kubePods, o.Nodes<<i), 0))
	}
	return keys
}

// put writes incompressible bytes that begin with the time at which the write was due.
func (c *ControlPlane) put(r resource, key string, due time.Duration, lease int64) *pb.RequestOp {
	size := resources[r].size
	value := slices.Clone(c.noise[rand.IntN(len(c.noise)-size):][:size])
	binary.BigEndian.PutUint64(value, uint64(due))
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}}}
}

// populate creates the objects that a cluster of this size lacks.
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
	const batch = 20
	for r := range resourceCount {
		have := len(c.objects[r])
		added := make([]*object, max(c.opts.count(r, nodes)-have, 0))
		err := bulkWrite(ctx, conns, int64(len(added)+batch-1)/batch, c.opts.Progress, func(ctx context.Context, conn *clientv3.Client, n int64) error {
			first := int(n) * batch
			req := &pb.TxnRequest{}
			for i := first; i < min(first+batch, len(added)); i++ {
				req.Success = append(req.Success, c.put(r, c.opts.key(r, have+i, 0), 0, 0))
			}
			resp, err := pb.NewKVClient(conn.ActiveConnection()).Txn(ctx, req)
			for i := range req.Success {
				added[first+i] = &object{revision: resp.GetHeader().GetRevision()}
			}
			return err
		})
		if err != nil {
			return err
		}
		c.objects[r] = append(c.objects[r], added...)
	}
	return nil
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
