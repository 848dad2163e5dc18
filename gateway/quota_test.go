package gateway_test

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/gateway"
	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/mvcc"
)

// full is a cluster whose data has reached the quota.
type full struct{ gateway.Cluster }

func (c full) DBSizeQuota() int64 {
	size, _ := c.DBSize()
	return size
}

// TestQuotaIsLogged: the log of the member that raises the alarm says once what there is and how much there may be, and
// then that it is over.
func TestQuotaIsLogged(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	f := start(t, func(cfg *gateway.Config) {
		cfg.Cluster = full{cfg.Cluster}
		users := &authtest.Node{Group: authtest.NewGroup(), Revision: func() mvcc.Revision { return 1 }}
		var err error
		if cfg.Auth, err = auth.New(auth.Config{Settings: users, Logger: zap.New(core), Token: "simple", BcryptCost: 4}); err != nil {
			t.Fatal(err)
		}
	})
	for range 2 {
		if _, err := pb.NewKVClient(f.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); rpctypes.Error(err) != rpctypes.ErrNoSpace {
			t.Errorf("a put into a full store: %v", err)
		}
	}
	a := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: f.cluster.MemberID(), Alarm: pb.AlarmType_NOSPACE}
	if _, err := pb.NewMaintenanceClient(f.conn).Alarm(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	all := logs.All()
	if len(all) != 2 || all[0].Message != "alarm raised" || all[1].Message != "alarm disarmed" {
		t.Fatalf("logged %v", all)
	}
	for i, want := range []map[string]any{
		{"alarm": "NOSPACE", "member-id": "b2", "current-db-size-bytes": int64(1000), "quota-backend-bytes": int64(1000)},
		{"alarm": "NOSPACE", "member-id": "b2"},
	} {
		have := all[i].ContextMap()
		for name, value := range want {
			if have[name] != value {
				t.Errorf("%s: %s is %v, want %v", all[i].Message, name, have[name], value)
			}
		}
	}
}

// sized has a quota of 1000 bytes.
type sized struct {
	full
	bytes int64
}

func (s sized) DBSize() (total, inUse int64) { return s.bytes, s.bytes }

func TestStuckGCDelaysTheAlarmOnlyUntilTwiceTheQuota(t *testing.T) {
	for bytes, alarms := range map[int64]int{1999: 0, 2000: 1} {
		f := start(t, func(cfg *gateway.Config) {
			cfg.Cluster = sized{full{cfg.Cluster}, bytes}
			cfg.AwaitCollected = func(context.Context) error { return context.DeadlineExceeded }
			users := &authtest.Node{Group: authtest.NewGroup(), Revision: func() mvcc.Revision { return 1 }}
			var err error
			cfg.Auth, err = auth.New(auth.Config{Settings: users, Logger: zap.NewNop(), Token: "simple", BcryptCost: 4})
			if err != nil {
				t.Fatal(err)
			}
		})
		if _, err := pb.NewKVClient(f.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); rpctypes.Error(err) != rpctypes.ErrNoSpace {
			t.Errorf("a put at %d bytes: %v", bytes, err)
		}
		raised, err := pb.NewMaintenanceClient(f.conn).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
		if err != nil || len(raised.Alarms) != alarms {
			t.Errorf("at %d bytes, the alarms are %v, %v", bytes, raised, err)
		}
	}
}
