package locks

import (
	"context"

	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// Lock implements v3lockpb.LockServer.
func (s *Service) Lock(ctx context.Context, req *v3lockpb.LockRequest) (resp *v3lockpb.LockResponse, err error) {
	err = s.serve(ctx, func(ctx context.Context) error {
		c := &caller{s: s, claim: claim{prefix: prefixOf(req.Name)}, errKeyLost: concurrency.ErrSessionExpired}
		header, err := c.acquire(ctx, req.Lease)
		if err == nil {
			resp = &v3lockpb.LockResponse{Header: header, Key: []byte(c.key)}
		}
		return err
	})
	return resp, err
}

// Unlock implements v3lockpb.LockServer.
func (s *Service) Unlock(ctx context.Context, req *v3lockpb.UnlockRequest) (resp *v3lockpb.UnlockResponse, err error) {
	err = s.serve(ctx, func(ctx context.Context) error {
		deleted, err := s.cfg.KV.Delete(ctx, string(req.Key))
		if err == nil {
			resp = &v3lockpb.UnlockResponse{Header: deleted.Header}
		}
		return err
	})
	return resp, err
}
