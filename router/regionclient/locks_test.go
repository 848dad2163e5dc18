package regionclient

import (
	"context"
	"testing"

	"braid/internal/raftid"
	"braid/region/regionpb"
)

func TestReleasesToADeadStoreLeaveRoomForOthers(t *testing.T) {
	c := new(fake).client()
	pending := 0
	c.cfg.Go = func(func(context.Context)) { pending++ } // no release ever ends
	release := func(store raftid.StoreID) { c.Release(region(), &regionpb.ReleaseRequest{Store: store}) }
	for range noticesMax + 1 {
		release(1)
	}
	if pending != noticesMax {
		t.Fatalf("%d releases are pending to one store, want %d", pending, noticesMax)
	}
	if release(2); pending != noticesMax+1 {
		t.Error("a release to another store was dropped")
	}
}
