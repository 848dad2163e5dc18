package admission

import (
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/pd/pdpb"
)

func TestOnlyAYoungStoreAtTheDialedURLYields(t *testing.T) {
	founded := time.Unix(1e9, 0)
	for _, tt := range []struct {
		name   string
		change func(*datadir.Identity, *ForeignCall)
		yields bool
	}{
		{"its URL", func(*datadir.Identity, *ForeignCall) {}, true},
		{"another spelling", func(_ *datadir.Identity, c *ForeignCall) { c.Address = "M4.example.:2380" }, true},
		{"its socket", func(_ *datadir.Identity, c *ForeignCall) { c.Address = "/run/m4.sock" }, true},
		{"a wrong DNS record", func(_ *datadir.Identity, c *ForeignCall) { c.Address = "m5.example:2380" }, false},
		{"a tunnel", func(_ *datadir.Identity, c *ForeignCall) { c.Address = "" }, false},
		{"a member that never started", func(_ *datadir.Identity, c *ForeignCall) { c.Status.RecipientRun = nil }, false},
		{"after ten minutes", func(_ *datadir.Identity, c *ForeignCall) { c.At = founded.Add(10 * time.Minute) }, false},
		{"a clock that was set back", func(_ *datadir.Identity, c *ForeignCall) { c.At = founded.Add(-time.Hour) }, false},
		{"another origin", func(id *datadir.Identity, _ *ForeignCall) { id.Founded = time.Time{} }, false},
	} {
		id := datadir.Identity{ClusterID: 1, StoreID: 1, Founded: founded}
		call := ForeignCall{
			Status: &admissionpb.Status{ClusterId: 2, RecipientRun: &admissionpb.Run{}},
			To:     4, Address: "m4.example:2380", At: founded.Add(9 * time.Minute),
		}
		tt.change(&id, &call)
		id = MeetForeignCaller(id, []string{"https://m4.example:2380", "unix:///run/m4.sock"}, call)
		if err := CheckSelf(&id); (err != nil) != tt.yields {
			t.Errorf("%s: got %v, want a refusal: %t", tt.name, err, tt.yields)
		}
	}
}

func TestGrownClusterIsNotSentToRecovery(t *testing.T) {
	for members := 1; members <= 2; members++ {
		id := datadir.Identity{Displaced: datadir.ForeignMember{ClusterID: 2, StoreID: 4}, Table: &pdpb.Cluster{Members: make([]pdpb.Member, members)}}
		if err := CheckSelf(&id); strings.Contains(err.Error(), "replace this member in the new one") != (members > 1) {
			t.Errorf("with %d members: %v", members, err)
		}
	}
}
