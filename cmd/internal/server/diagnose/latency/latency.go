// Package latency counts a node's key-value requests by duration and outcome, for the status page.
//
// The counts of all nodes add up, so the cluster's quantiles are computed from their sum. The buckets are therefore part
// of the protocol between nodes, and must not change.
package latency

import (
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/limit"
)

// Bucket i ends at firstBound times the square root of two to the power of i. The last one, at 17 s, also takes the rest.
const (
	firstBound = 32 * time.Microsecond
	buckets    = 39
)

var bounds = func() (list [buckets]time.Duration) {
	for i := range list {
		list[i] = time.Duration(float64(firstBound) * math.Exp2(float64(i)/2))
	}
	return list
}()

// Counter is safe for concurrent use. Its zero value is ready.
type Counter struct {
	reads, writes    [buckets]atomic.Uint32
	failed, rejected atomic.Uint32
}

// Observe counts a request of the KV service. Compactions are left out, because they may wait by design.
func (c *Counter) Observe(method string, took time.Duration, err error) {
	histogram := &c.writes
	switch method {
	case pb.KV_Compact_FullMethodName:
		return
	case pb.KV_Range_FullMethodName:
		histogram = &c.reads
	}
	code := status.Code(err)
	if code == codes.ResourceExhausted && strings.Contains(err.Error(), limit.QuotaExceeded) { // not the cluster's fault
		code = codes.OutOfRange
	}
	switch code {
	case codes.OK:
		i, _ := slices.BinarySearch(bounds[:buckets-1], took)
		histogram[i].Add(1)
	case codes.InvalidArgument, codes.NotFound, codes.OutOfRange, codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated:
		c.rejected.Add(1)
	default:
		c.failed.Add(1)
	}
}

// Take returns the requests since the last call.
func (c *Counter) Take() *doctorpb.Requests {
	return &doctorpb.Requests{Reads: take(&c.reads), Writes: take(&c.writes), Failed: c.failed.Swap(0), Rejected: c.rejected.Swap(0)}
}

func take(histogram *[buckets]atomic.Uint32) []uint32 {
	counts, used := make([]uint32, buckets), 0
	for i := range histogram {
		if counts[i] = histogram[i].Swap(0); counts[i] > 0 {
			used = i + 1
		}
	}
	return slices.Clone(counts[:used])
}

// Histogram is a sum of counts from Take.
type Histogram [buckets]uint64

// Add adds one node's counts.
func (h *Histogram) Add(counts []uint32) {
	for i, n := range counts {
		h[min(i, buckets-1)] += uint64(n)
	}
}

// Count returns the number of requests.
func (h *Histogram) Count() (total uint64) {
	for _, n := range h {
		total += n
	}
	return total
}

// Quantile interpolates within a bucket. It returns zero if there were no requests.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank, low := q*float64(h.Count()), time.Duration(0)
	for i, n := range h {
		if n > 0 && rank <= float64(n) {
			return low + time.Duration(rank/float64(n)*float64(bounds[i]-low))
		}
		rank, low = rank-float64(n), bounds[i]
	}
	return 0
}
