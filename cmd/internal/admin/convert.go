package admin

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/admin/adminpb"
	"braid/pd/pdpb"
)

// Converter is the optional part of a Backend that converts a single-group cluster to multi-group mode.
type Converter interface {
	// Convert reports false if the cluster was in multi-group mode already.
	Convert(ctx context.Context) (converted bool, err error)
}

func (s *server) Convert(ctx context.Context, _ *adminpb.ConvertRequest) (*adminpb.ConvertResponse, error) {
	c, ok := s.backend.(Converter)
	if !ok {
		return nil, status.Error(codes.Unimplemented, "conversion is not supported")
	}
	converted, err := c.Convert(ctx)
	if errors.As(err, new(pdpb.Refusal)) {
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster was not converted: %v", err)
	} else if err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.ConvertResponse{Converted: converted}, nil
}

// Convert is Converter.Convert.
func (c *Client) Convert(ctx context.Context) (converted bool, err error) {
	resp, err := c.rpc.Convert(ctx, &adminpb.ConvertRequest{})
	return resp.GetConverted(), err
}
