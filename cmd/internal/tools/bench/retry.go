package bench

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/internal/backoff"
)

// retryFor bounds a request together with its retries.
const retryFor = 2 * time.Minute

// Retry repeats an idempotent request while the store is overloaded or unavailable, and counts the failures.
func Retry(ctx context.Context, failed *atomic.Int64, send func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, retryFor)
	defer cancel()
	for {
		err := send(ctx)
		if err == nil || !transient(err) || backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
		failed.Add(1)
	}
}

func transient(err error) bool {
	code := codeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests)
}

// OutcomeUnknown reports whether a write that returned err may or may not have happened.
func OutcomeUnknown(err error) bool {
	switch codeOf(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		return true
	}
	return false
}

func codeOf(err error) codes.Code {
	if e, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); ok {
		return e.Code()
	}
	return status.Code(err)
}
