package admin

import (
	"context"
	"encoding/binary"
	"fmt"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/pdpb"
)

// pager serves a directory in pages.
type pager struct {
	adminpb.AdminClient
	regions []pdpb.Descriptor
	pages   int
}

func (p *pager) ListRegions(_ context.Context, req *adminpb.ListRegionsRequest, _ ...grpc.CallOption) (*adminpb.ListRegionsResponse, error) {
	p.pages++
	list, more := page(p.regions, req)
	resp := &adminpb.ListRegionsResponse{More: more}
	for _, d := range list {
		resp.Regions = append(resp.Regions, &adminpb.Region{Id: uint64(d.ID), EndKey: d.Span.End})
	}
	return resp, nil
}

func TestPaging(t *testing.T) {
	for regions, pages := range map[int]int{1: 1, pageMax: 1, 2*pageMax + 5: 3} {
		p := &pager{regions: make([]pdpb.Descriptor, regions)}
		for i := range p.regions {
			if p.regions[i].ID = pdpb.RegionID(i); i < regions-1 {
				p.regions[i].Span.End = binary.BigEndian.AppendUint32(nil, uint32(i))
			}
		}
		var n int
		err := EachRegion(t.Context(), p, false, func(r *adminpb.Region) error {
			if r.Id != uint64(n) {
				return fmt.Errorf("region %d came as number %d", r.Id, n)
			}
			n++
			return nil
		})
		if err != nil || n != regions || p.pages != pages {
			t.Errorf("%d regions of %d in %d pages, %v", n, regions, p.pages, err)
		}
	}
}

// refusing is a Placement that fails with err.
type refusing struct {
	Placement
	err error
}

func (r refusing) CancelMove(context.Context, uint64) error { return r.err }
func (r refusing) Convert(context.Context) (bool, error)    { return false, r.err }

func errorOf[T any](_ T, err error) error { return err }

func TestErrorsHaveCodes(t *testing.T) {
	ctx, s := t.Context(), &Server{}
	failing := func(err error) *Server { return &Server{cfg: Config{Placement: refusing{err: err}}} }
	cancel := func(err error) error {
		return errorOf(failing(err).CancelMove(ctx, &adminpb.CancelMoveRequest{Region: 2}))
	}
	for _, tc := range []struct {
		name string
		err  error
		want codes.Code
	}{
		{"done", cancel(nil), codes.OK},
		{"no region", cancel(fmt.Errorf("region 9: %w", ErrNotFound)), codes.NotFound},
		{"refused", cancel(fmt.Errorf("no replica: %w", ErrRefused)), codes.FailedPrecondition},
		{"refused by PD", cancel(pdpb.RefusedNoSource), codes.FailedPrecondition},
		{"no leader", cancel(fmt.Errorf("no leader: %w", ErrUnavailable)), codes.Unavailable},
		{"no store given", errorOf(s.TransferRegion(ctx, &adminpb.TransferRegionRequest{Region: 2})), codes.InvalidArgument},
		{"no key", errorOf(s.SplitRegion(ctx, &adminpb.SplitRegionRequest{})), codes.InvalidArgument},
		{"no store", errorOf(s.TransferPD(ctx, &adminpb.TransferPDRequest{})), codes.InvalidArgument},
		{"move to the source", errorOf(s.MoveRegion(ctx, &adminpb.MoveRegionRequest{Region: 2, FromStore: 1, ToStore: 1})), codes.InvalidArgument},
		{"even number of replicas", errorOf(s.SetRegionReplicas(ctx, &adminpb.SetRegionReplicasRequest{Replicas: 4})), codes.InvalidArgument},
		{"merge with itself", errorOf(s.MergeRegions(ctx, &adminpb.MergeRegionsRequest{Left: 2, Right: 2})), codes.InvalidArgument},
	} {
		if got := status.Code(tc.err); got != tc.want {
			t.Errorf("%s: %v, want %v", tc.name, tc.err, tc.want)
		}
	}
	_, err := failing(pdpb.RefusedChanging).Convert(ctx, &adminpb.ConvertRequest{})
	if st := status.Convert(err); st.Code() != codes.FailedPrecondition || st.Message() != "the cluster was not converted: "+pdpb.RefusedChanging.Error() {
		t.Errorf("refused conversion: %v", err)
	}
}
