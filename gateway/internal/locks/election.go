package locks

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
)

// Campaign implements v3electionpb.ElectionServer.
func (s *Service) Campaign(ctx context.Context, req *v3electionpb.CampaignRequest) (resp *v3electionpb.CampaignResponse, err error) {
	err = s.serve(ctx, func(ctx context.Context) error {
		c := &caller{s: s, claim: claim{prefix: prefixOf(req.Name)}, value: string(req.Value), setsValue: true, errKeyLost: concurrency.ErrElectionNotLeader}
		header, err := c.acquire(ctx, req.Lease)
		if err == nil {
			leader := &v3electionpb.LeaderKey{Name: req.Name, Key: []byte(c.key), Rev: c.createRevision, Lease: int64(c.lease)}
			resp = &v3electionpb.CampaignResponse{Header: header, Leader: leader}
		}
		return err
	})
	return resp, err
}

// Proclaim implements v3electionpb.ElectionServer. A key that was once the oldest stays so for as long as it exists.
func (s *Service) Proclaim(ctx context.Context, req *v3electionpb.ProclaimRequest) (resp *v3electionpb.ProclaimResponse, err error) {
	if req.Leader == nil {
		return nil, v3election.ErrMissingLeaderKey
	}
	err = s.serve(ctx, func(ctx context.Context) error {
		lease, err := s.leaseOrNew(ctx, req.Leader.Lease)
		if err != nil {
			return err
		}
		key := string(req.Leader.Key)
		put := clientv3.OpPut(key, string(req.Value), clientv3.WithLease(lease))
		txn, err := s.cfg.KV.Txn(ctx).If(createdAt(key, req.Leader.Rev)).Then(put).Commit()
		if err != nil {
			return err
		}
		if !txn.Succeeded {
			return concurrency.ErrElectionNotLeader
		}
		resp = &v3electionpb.ProclaimResponse{Header: txn.Header}
		return nil
	})
	return resp, err
}

// Resign implements v3electionpb.ElectionServer.
func (s *Service) Resign(ctx context.Context, req *v3electionpb.ResignRequest) (resp *v3electionpb.ResignResponse, err error) {
	if req.Leader == nil {
		return nil, v3election.ErrMissingLeaderKey
	}
	err = s.serve(ctx, func(ctx context.Context) error {
		key := string(req.Leader.Key)
		txn, err := s.cfg.KV.Txn(ctx).If(createdAt(key, req.Leader.Rev)).Then(clientv3.OpDelete(key)).Commit()
		if err == nil {
			resp = &v3electionpb.ResignResponse{Header: txn.Header}
		}
		return err
	})
	return resp, err
}

// Leader implements v3electionpb.ElectionServer.
func (s *Service) Leader(ctx context.Context, req *v3electionpb.LeaderRequest) (resp *v3electionpb.LeaderResponse, err error) {
	err = s.serve(ctx, func(ctx context.Context) error {
		oldest, err := s.cfg.KV.Get(ctx, prefixOf(req.Name), clientv3.WithFirstCreate()...)
		if err != nil {
			return err
		}
		if len(oldest.Kvs) == 0 {
			return concurrency.ErrElectionNoLeader
		}
		resp = &v3electionpb.LeaderResponse{Header: oldest.Header, Kv: oldest.Kvs[0]}
		return nil
	})
	return resp, err
}
