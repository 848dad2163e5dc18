package rewind

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/keyset"
	"braid/gateway"
	"braid/mvcc"
)

// Quotas returns the prefix under which the nodes count a key, with the pattern and size of its limit. The size is zero
// if the key has no quota.
type Quotas func(key []byte) (prefix, pattern string, size int64)

// quota applies to the keys with a prefix. Without a size, it allows everything.
type quota struct {
	prefix, pattern string
	size            int64
}

func (quotas Quotas) match(key []byte) quota {
	if bytes.HasPrefix(key, []byte(gateway.LimitsPrefix)) {
		return quota{prefix: gateway.LimitsPrefix} // so that sizeOutside can skip the limits
	}
	prefix, pattern, size := quotas(key)
	return quota{prefix, pattern, size}
}

func logicalSize(key, value []byte) int64 {
	return (&mvcc.Version{Key: key, Value: value}).LogicalSize()
}

// checkSpace refuses a plan whose puts the cluster would refuse (J14).
func (j *job) checkSpace(ctx context.Context, p *plan) error {
	if p.Create+p.Update == 0 {
		return nil
	}
	var alarms *pb.AlarmResponse
	var quotas Quotas
	err := j.cluster.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		alarms, err = pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
		if err == nil {
			quotas, err = j.ListQuotas(ctx, conn)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("failed to read the cluster's alarms and quotas: %w", err)
	}
	if slices.ContainsFunc(alarms.Alarms, func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE }) {
		return errors.New("the cluster refuses puts until its NOSPACE alarm is disarmed")
	}
	sizes, err := j.sizesAfter(ctx, p, quotas)
	if err != nil {
		return fmt.Errorf("failed to check the quotas: %w", err)
	}
	var excesses []string
	for _, q := range slices.SortedFunc(maps.Keys(sizes), func(a, b quota) int { return strings.Compare(a.prefix, b.prefix) }) {
		if sizes[q] > q.size {
			excesses = append(excesses, fmt.Sprintf("%q would hold %s (%d bytes), and the limit %q allows %s",
				q.prefix, humanize.IBytes(uint64(sizes[q])), sizes[q], q.pattern, humanize.IBytes(uint64(q.size))))
		}
	}
	if len(excesses) > 0 {
		return fmt.Errorf("%s; raise the quota with braid limit set", strings.Join(excesses, "; "))
	}
	return j.checkRoom(ctx, p)
}

// sizesAfter returns the final size under each quota where the plan adds or grows a key. Space is freed first, so no
// put needs more.
func (j *job) sizesAfter(ctx context.Context, p *plan, quotas Quotas) (map[quota]int64, error) {
	if quotas == nil {
		return nil, nil
	}
	sizes := map[quota]int64{}
	for record, err := range p.changes.All(ctx) {
		if err != nil {
			return nil, err
		}
		q, c := quotas.match(record.Key), decodePlannedChange(record.Value)
		if q.size > 0 && j.OnlyMissing {
			sizes[q] += c.size
		} else if q.size > 0 && c.grows {
			sizes[q] = 0
		}
	}
	for v, err := range j.target.Versions(ctx) {
		if err != nil {
			return nil, err
		}
		q := quotas.match(v.Key)
		if _, grows := sizes[q]; grows && j.replaces() {
			sizes[q] += v.LogicalSize()
		}
	}
	for q := range sizes {
		if j.replaces() && j.Keys.MatchedPrefix([]byte(q.prefix)) != nil {
			continue
		}
		outside, err := j.sizeOutside(ctx, quotas, q)
		if err != nil {
			return nil, err
		}
		sizes[q] += outside
	}
	return sizes, nil
}

// sizeOutside measures the keys of a quota that the restore leaves as they are.
func (j *job) sizeOutside(ctx context.Context, quotas Quotas, q quota) (size int64, _ error) {
	report, finish := j.Progress(j.Log, "measuring the quota")
	defer finish()
	from, end := []byte(q.prefix), []byte(clientv3.GetPrefixRangeEnd(q.prefix))
	// read advances from, and stops at the first key of a prefix that does not count.
	read := func(ctx context.Context, conn *grpc.ClientConn) error {
		for chunk, err := range readSpan(ctx, conn, mvcc.Span{Start: from, End: end}, false) {
			if err != nil {
				return err
			}
			for _, kv := range chunk {
				if prefix := j.Keys.MatchedPrefix(kv.Key); prefix != nil && j.replaces() {
					from = keyset.Under(prefix).End
					return nil
				}
				if inner := quotas.match(kv.Key); inner != q {
					from = []byte(clientv3.GetPrefixRangeEnd(inner.prefix))
					return nil
				}
				if !j.replaces() || !j.Keys.Contains(kv.Key) {
					size += logicalSize(kv.Key, kv.Value)
				}
				from = mvcc.Key(kv.Key).End
			}
			report(min(size, q.size), q.size)
		}
		from = end
		return nil
	}
	err := j.transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		for bytes.Compare(from, end) < 0 {
			if err := read(ctx, conn); err != nil {
				return err
			}
		}
		return nil
	})
	return size, err
}
