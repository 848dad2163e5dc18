package locks

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"
)

// timeLeftMetadata carries the time until the deadline of a detached request's client.
const timeLeftMetadata = "braid-time-left"

// detach returns a context that outlasts its client, and names that client's deadline.
func detach(ctx context.Context) context.Context {
	if deadline, ok := ctx.Deadline(); ok {
		ctx = metadata.AppendToOutgoingContext(ctx, timeLeftMetadata, time.Until(deadline).String())
	}
	return context.WithoutCancel(ctx)
}

// ClientDeadline returns the deadline of the client for which the service has sent a request that outlasts it, or the
// zero time. Admission must refuse the request before then, or the client would not learn that it left no key.
func ClientDeadline(ctx context.Context) time.Time {
	for _, text := range metadata.ValueFromIncomingContext(ctx, timeLeftMetadata) {
		if left, err := time.ParseDuration(text); err == nil {
			return time.Now().Add(left)
		}
	}
	return time.Time{}
}
