package router

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/budget"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// readCharged reads a page and charges it to an account, which may be nil.
func (r *reader) readCharged(ctx context.Context, a *budget.Account, d *pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	return a.Read(ctx, req, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) { return r.replicas.Read(ctx, *d, req) })
}

// chargedScan returns a scan that charges its pages to the request's account.
func (r *reader) chargedScan(a *budget.Account, v view, sel selection, span mvcc.Span) scan {
	s := *r.scan(v, sel, span)
	s.account = a
	return s
}

// keepOnly gives back the memory of everything else that the scan has returned.
func (s *scan) keepOnly(kvs []*mvccpb.KeyValue) {
	kept := budget.Cost(kvs...)
	s.account.Shrink(s.charged - kept)
	s.charged = kept
}
