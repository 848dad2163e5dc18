package recovery

import (
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const writeInterval = 100 * time.Millisecond

// startLoad writes to every part and across parts, watches them, and keeps a lease alive in each. It uses only the
// given nodes, and leaves the timeout of writes to the server.
func (c *cluster) startLoad(nodes []*proc.Node) *tc.Load {
	const ttl = 3600 // after a loss, the leases must last without renewals until their keys are verified
	l := c.NewLoad()
	for i, p := range c.parts {
		l.KeepAlive(c.Client(nodes[i%len(nodes)]), c.grant(p.leaseID(0), ttl))
	}
	l.Base = c.put(c.parts[0].key("base"), "")

	l.Watchers = append(l.Watchers, c.Watch(nodes[0], tc.AllKeys, l.Base+1))
	for i, p := range c.parts {
		for _, local := range []bool{true, false} {
			if j := slices.IndexFunc(nodes, func(n *proc.Node) bool { return slices.Contains(c.holders(i), n) == local }); j >= 0 {
				l.Watchers = append(l.Watchers, c.Watch(nodes[j], p.Span, l.Base+1))
			}
		}
	}
	for i := range c.parts {
		for _, parts := range [][]int{{i}, slices.Sorted(slices.Values([]int{i, (i + 3) % len(c.parts)}))} {
			w := &tc.Writer{Client: c.Client(nodes[len(l.Writers)%len(nodes)]), Interval: time.Duration(len(parts)) * writeInterval, Timeout: timeout,
				Leases: l.Leases[parts[0]:][:1], LeaseEvery: 4}
			for _, j := range parts {
				w.Prefixes = append(w.Prefixes, c.parts[j].key(""))
			}
			l.Start(w)
		}
	}
	return l
}

// verify allows only the loss in the report, and returns the number of acknowledged keys that are lost.
func (c *cluster) verify(l *tc.Load, r report) (lost int) {
	c.T.Helper()
	var stored []*mvccpb.KeyValue
	for _, p := range c.parts {
		stored = append(stored, tc.Value(c.KV().Get(bounds.Context(c.T), p.key("load/"), clientv3.WithPrefix()))(c.T).Kvs...)
	}
	return l.Verify(c.KV(), stored, &tc.Loss{Loses: r.loses, Damages: r.damages, CompactRevision: r.CompactRevision})
}
