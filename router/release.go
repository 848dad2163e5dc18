package router

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/region/regionpb"
)

// IsRelease reports whether refusing a key-value request could leave a lock held. Clients clean up with one
// attempt, and ignore its error or cannot repeat it. So a release waits when a queue is full.
func IsRelease(req proto.Message) bool {
	switch r := req.(type) {
	case *pb.DeleteRangeRequest:
		return len(r.GetRangeEnd()) == 0
	case *pb.RangeRequest:
		return awaitsPredecessor(r)
	case *pb.TxnRequest:
		deletes := slices.ContainsFunc(r.GetSuccess(), isDeletion) || slices.ContainsFunc(r.GetFailure(), isDeletion)
		return deletes && freesOneKey(r.GetSuccess()) && freesOneKey(r.GetFailure())
	}
	return false
}

func isDeletion(op *pb.RequestOp) bool { return op.GetRequestDeleteRange() != nil }

// freesOneKey reports whether a branch does no more than delete or read one key.
func freesOneKey(branch []*pb.RequestOp) bool {
	if len(branch) != 1 {
		return len(branch) == 0
	}
	switch o := branch[0].GetRequest().(type) {
	case *pb.RequestOp_RequestDeleteRange:
		return len(o.RequestDeleteRange.GetRangeEnd()) == 0
	case *pb.RequestOp_RequestRange:
		return len(o.RequestRange.GetRangeEnd()) == 0
	}
	return false
}

// awaitsPredecessor recognizes the read with which clientv3's Election.Campaign looks for earlier candidates. If it
// fails, Campaign forgets its key without deleting it, and that key later leads for as long as the session lives.
func awaitsPredecessor(r *pb.RangeRequest) bool {
	return r.GetLimit() == 1 && r.GetMaxCreateRevision() > 0 &&
		r.GetSortTarget() == pb.RangeRequest_CREATE && r.GetSortOrder() == pb.RangeRequest_DESCEND
}

// retryIfRelease runs a request once, or with RetryOverload if it is a release.
func retryIfRelease[T any](ctx context.Context, pauses backoff, req proto.Message, run func() (T, error)) (T, error) {
	if IsRelease(req) {
		return retry(ctx, pauses, overloaded, run)
	}
	return run()
}

// RetryOverload repeats a request until ctx ends, for as long as a region or PD refuses it with TooManyRequests.
// A request that was refused so has not run.
func RetryOverload[T any](ctx context.Context, request func() (T, error)) (T, error) {
	opts := Options{}.withDefaults()
	return retry(ctx, newBackoff(&opts), overloaded, request)
}

func overloaded(err error) bool { return codeOf(err) == regionpb.TooManyRequests }
