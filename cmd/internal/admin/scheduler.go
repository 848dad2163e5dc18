package admin

import (
	"context"

	"braid/cmd/internal/admin/adminpb"
)

// Scheduler is the optional part of a Backend that shows and pauses the scheduler. It needs the leader of the
// placement group.
type Scheduler interface {
	PauseScheduler(ctx context.Context, pause bool) error
	SchedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, error)
	ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error)
}

func (s *server) PauseScheduler(ctx context.Context, req *adminpb.PauseSchedulerRequest) (*adminpb.PauseSchedulerResponse, error) {
	if b, ok := s.backend.(Scheduler); ok {
		return withStatus(&adminpb.PauseSchedulerResponse{}, b.PauseScheduler(ctx, !req.Resume))
	}
	return s.UnimplementedAdminServer.PauseScheduler(ctx, req)
}

func (s *server) SchedulerStatus(ctx context.Context, req *adminpb.SchedulerStatusRequest) (*adminpb.SchedulerStatusResponse, error) {
	if b, ok := s.backend.(Scheduler); ok {
		return withStatus(b.SchedulerStatus(ctx))
	}
	return s.UnimplementedAdminServer.SchedulerStatus(ctx, req)
}

func (s *server) ExplainRegion(ctx context.Context, req *adminpb.ExplainRegionRequest) (*adminpb.ExplainRegionResponse, error) {
	if b, ok := s.backend.(Scheduler); ok {
		return withStatus(b.ExplainRegion(ctx, req.Key))
	}
	return s.UnimplementedAdminServer.ExplainRegion(ctx, req)
}

func withStatus[T any](resp *T, err error) (*T, error) {
	if err != nil {
		return nil, toStatus(err)
	}
	return resp, nil
}

// PauseScheduler is Scheduler.PauseScheduler.
func (c *Client) PauseScheduler(ctx context.Context, pause bool) error {
	_, err := c.rpc.PauseScheduler(ctx, &adminpb.PauseSchedulerRequest{Resume: !pause})
	return err
}

// SchedulerStatus is Scheduler.SchedulerStatus.
func (c *Client) SchedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, error) {
	return c.rpc.SchedulerStatus(ctx, &adminpb.SchedulerStatusRequest{})
}

// ExplainRegion is Scheduler.ExplainRegion.
func (c *Client) ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error) {
	return c.rpc.ExplainRegion(ctx, &adminpb.ExplainRegionRequest{Key: key})
}
