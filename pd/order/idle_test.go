package order

import (
	"slices"
	"testing"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func TestIdleRegionsAreWoken(t *testing.T) {
	for name, change := range map[string]func(c *ClientCore){
		"item":            func(c *ClientCore) { c.settle(&Frame{Items: []pdpb.Item{{Region: 7, N: 4}}}) },
		"acknowledgement": func(c *ClientCore) { c.settle(&Frame{Acks: []Ack{{Region: 7, Newest: 4}}}) },
		"new session":     func(c *ClientCore) { c.openStream(1) },
		"removal":         func(c *ClientCore) { c.Unregister(7) },
	} {
		t.Run(name, func(t *testing.T) {
			c := NewClientCore(ClientOptions{Self: 1, Members: []raftid.StoreID{1}})
			c.Register(7, 0)
			c.settle(&Frame{Acks: []Ack{{Region: 7, Newest: 3}}})
			if c.trackIdle(7, 2) || !c.trackIdle(7, 3) {
				t.Fatal("a region must be idle exactly when its newest item is applied")
			}
			c.settle(&Frame{Mark: pdpb.Mark{Cut: 5, Rev: 9}})
			if rev, woken := c.takeWoken(); rev != 9 || len(woken) > 0 {
				t.Fatalf("a mark at 9 gave revision %d and woke %v", rev, woken)
			}
			change(c)
			if _, woken := c.takeWoken(); !slices.Equal(woken, []uint64{7}) || c.trackIdle(7, 3) {
				t.Fatalf("the region is still idle; woken: %v", woken)
			}
		})
	}
}
