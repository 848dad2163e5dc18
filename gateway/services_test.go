package gateway_test

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
	"braid/gateway/admission"
	"braid/internal/export"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
	"braid/router/routertest"
	"braid/watchsvc"
)

// plainServices returns the services of a healthy member without limits, leases or watch events. KV and Auth are nil.
func plainServices(t *testing.T, c *cluster) gateway.Services {
	hub := watchsvc.NewHub(watchsvc.Options{History: emptyHistory{}, Current: emptyHistory{}.CompleteThrough})
	t.Cleanup(hub.Close)
	hub.Attach(mvcc.Span{}, emptyHistory{}.CompleteThrough(), emptyHistory{})
	return gateway.Services{
		Leases: absentLeases{}, Watches: hub, Cluster: c, Membership: fixedMembers{}, Disk: roomyDisk{}, Health: storeHealth{c.store},
		Guard: openGuard{}, Limiter: noLimits{},
		AwaitCollected: func(context.Context) error { return nil },
		DiskHealth:     func() error { return nil },
		ExportLocal: func(context.Context, export.Begin, export.Receiver) (int64, error) {
			return 0, errors.New("no complete state")
		},
	}
}

func TestAllServicesAreRequired(t *testing.T) {
	store := routertest.New()
	services := plainServices(t, newCluster(store))
	services.KV = router.New(store, store, router.Options{})
	if _, err := gateway.New(gateway.Config{Services: services}); err == nil {
		t.Error("a gateway without Auth was built")
	}
}

// emptyHistory is a local replica without events.
type emptyHistory struct{ bulkHistory }

func (emptyHistory) Events(context.Context, mvcc.Revision, mvcc.Revision, []mvcc.Span, func(*mvcc.Version) error) error {
	return nil
}

// absentLeases has the methods that the gateway calls whatever its clients do. Tests add those that they need.
type absentLeases struct{ gateway.Leases }

func (absentLeases) RetiredGrant(context.Context, int64) (uint64, error) { return 0, nil }

func (absentLeases) Region(int64) pdpb.RegionID { return 0 }
func (absentLeases) Stats() leasesvc.Stats      { return leasesvc.Stats{} }

// fixedMembers refuses to add a member.
type fixedMembers struct{ gateway.Membership }

func (fixedMembers) AddMember(context.Context, []string, bool) (uint64, error) {
	return 0, status.Error(codes.Unimplemented, "the members are fixed")
}

type roomyDisk struct{}

func (roomyDisk) DiskFull() (int64, bool)                           { return 1 << 30, false }
func (roomyDisk) DiskSampled() <-chan struct{}                      { return nil }
func (roomyDisk) AdmitWrite(context.Context, int64) (func(), error) { return func() {}, nil }
func (roomyDisk) FileBytes() int64                                  { return 0 }
func (roomyDisk) GrowthBytes() float64                              { return 1_000_000 }

// storeHealth is healthy while a store gives read points.
type storeHealth struct{ store *routertest.Store }

func (storeHealth) ReadLocal() error                    { return nil }
func (storeHealth) CheckRegions() error                 { return nil }
func (storeHealth) CheckCaughtUp(context.Context) error { return nil }

func (h storeHealth) CheckWritable(ctx context.Context) error {
	if _, err := h.store.ReadPoint(ctx); err != nil {
		<-ctx.Done()
	}
	return ctx.Err()
}

type openGuard struct{}

func (openGuard) Admit(context.Context, string, any) error { return nil }
func (openGuard) Watches() context.Context                 { return context.Background() }
func (openGuard) CheckServing() error                      { return nil }

type noLimits struct{}

func (noLimits) Active() bool                               { return false }
func (noLimits) Flow([]byte) ([]byte, int64)                { return nil, 0 }
func (noLimits) Check(context.Context, proto.Message) error { return nil }
func (noLimits) Done([]byte, proto.Message, proto.Message)  {}
func (noLimits) Rate([]byte) (admission.Charge, bool)       { return admission.Charge{}, false }
func (noLimits) Permit(context.Context) error               { return nil }
