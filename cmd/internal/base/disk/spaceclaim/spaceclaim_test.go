package spaceclaim

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

func TestLedger(t *testing.T) {
	var l Ledger
	regions := []pdpb.RegionID{1, 2}
	for _, step := range []struct {
		name    string
		request Request
		applied mvcc.Revision // by region 2; region 1 is ahead
		after   time.Duration
		room    int64
	}{
		{"a claim", Request{Attempt: 1, Bytes: 60, Regions: regions}, 0, 0, 100},
		{"it replaces itself", Request{Attempt: 1, Bytes: 70, Regions: regions}, 0, 0, 100},
		{"one that does not fit", Request{Attempt: 2, Bytes: 31}, 0, 0, 30},
		{"one that does", Request{Attempt: 3, Bytes: 30}, 0, 0, 30},
		{"a failure frees its claim", Request{Attempt: 3}, 0, 0, 30},
		{"a commit does not", Request{Attempt: 1, Rev: 9}, 8, 0, 30},
		{"nor does time, while a replica lags", Request{Attempt: 4, Bytes: 10}, 8, time.Hour, 30},
		{"applying does", Request{Attempt: 5}, 9, time.Hour, 90},
		{"an undecided claim expires", Request{Attempt: 5}, 9, 2 * time.Hour, 100},
	} {
		r, err := Decode(step.request.Encode())
		if err != nil {
			t.Fatal(err)
		}
		disk := Disk{Spare: 200, Applied: func(id pdpb.RegionID, rev mvcc.Revision) bool { return id == 1 || step.applied >= rev }}
		if room := l.Handle(r, time.Time{}.Add(step.after), disk); room != step.room {
			t.Errorf("%s: room for %d bytes, want %d", step.name, room, step.room)
		}
	}
	if _, err := Decode([]byte{requestVersion, 0}); err == nil {
		t.Error("a truncated request was decoded")
	}
}

type alarmOf struct {
	alarmStore
	member uint64
}

type alarmStore = Alarms

func (a alarmOf) Alarms() []*pb.AlarmMember {
	return []*pb.AlarmMember{{MemberID: a.member, Alarm: pb.AlarmType_NOSPACE}}
}

func TestSilentStore(t *testing.T) {
	for name, c := range map[string]struct {
		alive             bool
		alarm             uint64
		refused, timedOut bool
	}{
		"alive":         {alive: true, timedOut: true},
		"down":          {alarm: 2},
		"down and full": {alarm: 1, refused: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			client := Client{
				Call:   func(context.Context, raftid.StoreID, Request) (int64, error) { return 0, errors.New("lost") },
				Alive:  func(raftid.StoreID) bool { return c.alive },
				Alarms: alarmOf{member: c.alarm},
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := client.Claim(ctx, 1, router.SpaceNeeds{1: {Keys: 1e6, Bytes: 1e8}})
			if errors.As(err, new(*router.NoSpaceError)) != c.refused || errors.Is(err, context.DeadlineExceeded) != c.timedOut {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
