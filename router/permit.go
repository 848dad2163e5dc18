package router

import (
	"context"

	"braid/pd/pdpb"
)

// Permit says whether a request may be executed, as of the users and roles under a fence: the returned one, which is
// no lower than least. The router asks when it knows of a fence that is in force: before each try of a write, which
// is refused where a higher one is known (F5), and at the point of a read.
type Permit func(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error)

type permitKey struct{}

// Permitter is a Permit for callers that already have a value per request, and so need no closure.
type Permitter interface {
	Permit(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error)
}

// Permit implements Permitter. A nil Permit permits everything.
func (p Permit) Permit(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
	if p == nil {
		return pdpb.AnyFence, nil
	}
	return p(ctx, least)
}

// PermitContext is the context of a request that needs a permit.
type PermitContext struct {
	context.Context
	Permitter Permitter
}

// Value implements context.Context.
func (c *PermitContext) Value(key any) any {
	if _, ok := key.(permitKey); ok {
		return c
	}
	return c.Context.Value(key)
}

// WithPermit returns a context for a request that needs a permit. Without one a request needs none.
func WithPermit(ctx context.Context, p Permit) context.Context { return &PermitContext{ctx, p} }

// CheckPermit asks for the permit of a request that the router does not execute.
func CheckPermit(ctx context.Context) error {
	_, err := permitted(ctx, 0)
	return err
}

// CheckPermit is the function CheckPermit, but confirms the users and roles before it refuses.
func (r *Router) CheckPermit(ctx context.Context) error {
	if CheckPermit(ctx) == nil {
		return nil
	}
	timed, cancel := r.deadline(ctx)
	defer cancel()
	_, err := r.permitted(timed, 0)
	return settle(ctx, err)
}

// KeysPermit returns the permit of a request that deletes some keys which it does not name.
type KeysPermit func(keys [][]byte) Permit

type keysPermitKey struct{}

// WithKeysPermit returns a context for the revocation of a lease that needs a permit for the keys that go with it: for
// exactly those that it has when it ends, under the fence that is in force then.
func WithKeysPermit(ctx context.Context, p KeysPermit) context.Context {
	return context.WithValue(ctx, keysPermitKey{}, p)
}

// permitted asks for the permit of a write. What is refused by users and roles as this node knows them may be
// permitted by a change that it has not heard of.
func (r *Router) permitted(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
	fence, err := permitted(ctx, least)
	if err == nil {
		return fence, nil
	}
	if _, fence, err = r.confirmedPoint(ctx); err != nil {
		return 0, err
	}
	return permitted(ctx, fence)
}

// permitted asks for the permit of a request.
func permitted(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
	if c, ok := ctx.Value(permitKey{}).(*PermitContext); ok {
		return c.Permitter.Permit(ctx, least)
	}
	return pdpb.AnyFence, nil
}
