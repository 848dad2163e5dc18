package order

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// follower is a client that follows region 7, which was acknowledged at revision 10.
type follower struct{ *ClientCore }

func newFollower(t *testing.T) follower {
	c := follower{NewClientCore(ClientOptions{Self: 1, Members: []raftid.StoreID{2}})}
	c.subscriptions()
	c.Follow([]pdpb.RegionID{7})
	if add, _ := c.subscriptions(); !slices.Equal(add, []Subscription{{Region: 7, Have: haveAllItems}}) {
		t.Fatalf("the client subscribes to %v", add)
	}
	if _, ok := c.Changes(7); ok {
		t.Fatal("the region has changes before its acknowledgement")
	}
	c.settle(&Frame{Dir: 3, Role: Role{Term: 1, Leader: 2}, Acks: []Ack{{Region: 7, Newest: 4}}, Mark: pdpb.Mark{Cut: 5, Rev: 10}})
	return c
}

// subscriptions answers the client's requests, and returns what they add and remove.
func (c follower) subscriptions() (add []Subscription, remove []pdpb.RegionID) {
	for requests := c.Take().Requests; len(requests) > 0; requests = c.Take().Requests {
		for _, r := range requests {
			if r.Subscribe != nil {
				add, remove = append(add, r.Subscribe.Add...), append(remove, r.Subscribe.Remove...)
			}
			c.Done(r.ID, &Reply{}, nil)
		}
	}
	return add, remove
}

func TestChangesOfAFollowedRegion(t *testing.T) {
	item := func(count uint64, decisions ...pdpb.Decision) []pdpb.Item {
		return []pdpb.Item{{Region: 7, N: 5, Base: 12, Count: count, Decisions: decisions}}
	}
	for name, tc := range map[string]struct {
		frame Frame
		want  pdpb.Changes
	}{
		"another region":  {Frame{Items: []pdpb.Item{{Region: 8, N: 1, Base: 12, Count: 2}}}, pdpb.Changes{Since: 10, Directory: 3}},
		"writes":          {Frame{Items: item(2)}, pdpb.Changes{Since: 10, Last: 14, Directory: 4}},
		"a split":         {Frame{Items: item(0)}, pdpb.Changes{Since: 10, Directory: 4}},
		"a commit":        {Frame{Items: item(0, pdpb.Decision{Commit: true, Rev: 17})}, pdpb.Changes{Since: 10, Last: 17, Directory: 4}},
		"an abort":        {Frame{Items: item(0, pdpb.Decision{})}, pdpb.Changes{Since: 10, Directory: 4}},
		"the region ends": {Frame{Acks: []Ack{{Region: 7, Newest: EndedItem}}}, pdpb.Changes{Since: 20, Directory: 4}},
	} {
		c := newFollower(t)
		tc.frame.Dir, tc.frame.Mark, tc.want.Through = 4, pdpb.Mark{Cut: 6, Rev: 20}, 20
		c.settle(&tc.frame)
		if got, ok := c.Changes(7); !ok || got != tc.want {
			t.Errorf("%s: the changes are %+v, %v, want %+v", name, got, ok, tc.want)
		}
	}
}

func TestFollowedRegionIsSubscribedUntilAcknowledged(t *testing.T) {
	c := newFollower(t)
	c.Down(2)
	for _, when := range []string{"in a new session", "after a lost request"} {
		if _, ok := c.Changes(7); ok {
			t.Errorf("the region has changes %s", when)
		}
		if add, _ := c.subscriptions(); len(add) != 1 {
			t.Errorf("the client subscribes to %v %s", add, when)
		}
		c.settle(&Frame{Role: Role{Term: 1, Leader: 2}})
		c.Tick(c.now + time.Second)
	}
}

func TestReplicaOfAFollowedRegionComesAndGoes(t *testing.T) {
	c := newFollower(t)
	session := c.stream.session
	c.Register(7, 2)
	if add, _ := c.subscriptions(); !slices.Equal(add, []Subscription{{Region: 7, Have: 2}}) {
		t.Errorf("the replica subscribes to %v", add)
	}
	c.Unregister(7)
	if _, remove := c.subscriptions(); len(remove) > 0 || c.stream.session != session {
		t.Errorf("the client unsubscribes from %v, in session %d after %d", remove, c.stream.session, session)
	}
}

func TestReplicaAsksForItemsAfterTheFollowersAcknowledgement(t *testing.T) {
	c := newFollower(t)
	c.Follow([]pdpb.RegionID{8})
	c.Register(8, 2) // while that request is in flight
	c.settle(&Frame{Acks: []Ack{{Region: 8, Newest: 4}}})
	if add, _ := c.subscriptions(); !slices.Contains(add, Subscription{Region: 8, Have: 2}) {
		t.Errorf("the client subscribes to %v", add)
	}
}

// The unsubscription could overtake a subscription of the same session.
func TestFollowingARegionThatHasLeftTakesANewSession(t *testing.T) {
	c := newFollower(t)
	session := c.stream.session
	c.Register(8, 0)
	c.Unregister(8)
	c.Follow([]pdpb.RegionID{7, 8})
	if c.stream.session == session {
		t.Error("the session goes on")
	}
}

func TestUnwantedRegionIsDroppedOnceItHasCostEnough(t *testing.T) {
	for _, wanted := range []bool{false, true} {
		c := newFollower(t)
		session := c.stream.session
		c.Follow(nil)
		c.Follow([]pdpb.RegionID{7})
		if add, remove := c.subscriptions(); len(add)+len(remove) > 0 {
			t.Errorf("watchers that come and go add %v and remove %v", add, remove)
		}
		if !wanted {
			c.Follow(nil)
		}
		c.settle(&Frame{Items: slices.Repeat([]pdpb.Item{{Region: 7}}, unwantedMax)})
		c.Tick(time.Millisecond)
		add, _ := c.subscriptions()
		if _, ok := c.Changes(7); ok != wanted || (c.stream.session == session) != wanted || len(add) > 0 {
			t.Errorf("wanted=%t: followed=%t in session %d after %d, which adds %v", wanted, ok, c.stream.session, session, add)
		}
	}
}
