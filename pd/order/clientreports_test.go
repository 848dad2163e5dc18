package order

import (
	"slices"
	"testing"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Two goroutines can build reports at the same time, and only one request may be in flight.
func TestReportsBuiltConcurrentlyAreKept(t *testing.T) {
	c := NewClientCore(ClientOptions{Self: 1, Members: []raftid.StoreID{1, 2, 3}, Session: 1})
	c.SetRole(Role{Term: 1, Leader: 2})
	build := func(ids ...pdpb.RegionID) (reports []pdpb.Report) {
		for _, id := range ids {
			c.Register(id, 0)
			c.Changed(id, true)
		}
		for _, id := range c.Reporting(nil) {
			reports = append(reports, pdpb.Report{Region: id, Upto: 1})
		}
		return reports
	}
	first, second := build(2), build(3, 4)
	if _, ok := c.Reported(first); !ok {
		t.Fatal("the first request was not sent")
	}
	c.Unregister(4)
	if _, ok := c.Reported(second); ok {
		t.Fatal("two requests are in flight")
	}
	if got := c.Reporting(nil); !slices.Equal(got, []pdpb.RegionID{3}) {
		t.Errorf("regions still to report: %v, want [3]", got)
	}
}
