package txn

import (
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/region/regionpb"
)

func TestCanPrepareDirect(t *testing.T) {
	puts := func(put *pb.PutRequest) []*pb.RequestOp {
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}
	}
	plain, get := puts(&pb.PutRequest{Lease: 1}), []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{}}}
	if !CanPrepareDirect(&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a")}}, Success: plain, Failure: get}) {
		t.Error("a compare-and-put does not qualify")
	}
	for name, req := range map[string]*pb.TxnRequest{
		"no put":        {Failure: plain},
		"get":           {Success: slices.Concat(plain, get)},
		"range compare": {Compare: []*pb.Compare{{RangeEnd: []byte{0}}}, Success: plain},
		"prev_kv":       {Success: puts(&pb.PutRequest{PrevKv: true})},
		"ignore_value":  {Success: puts(&pb.PutRequest{IgnoreValue: true})},
		"large":         {Success: puts(&pb.PutRequest{Value: make([]byte, directBytesMax+1)})},
		"many":          {Success: slices.Repeat(plain, directOpsMax+1)},
	} {
		if CanPrepareDirect(req) {
			t.Errorf("%s qualifies", name)
		}
	}
}

func TestDirectCoordinator(t *testing.T) {
	lost, aborted := errors.New("lost"), regionpb.ErrorOf(regionpb.Aborted)
	for name, tc := range map[string]struct {
		first error // of call 0
		then  func(*Coordinator) []Action
		want  Outcome
	}{
		"refused":             {regionpb.ErrorOf(regionpb.WritesNothing), func(c *Coordinator) []Action { return c.Asked(0, aborted) }, Retry},
		"overloaded":          {regionpb.ErrorOf(regionpb.TooManyRequests), func(c *Coordinator) []Action { return c.Asked(0, aborted) }, Failed},
		"request lost":        {lost, func(c *Coordinator) []Action { return c.Asked(0, aborted) }, Retry},
		"response lost":       {lost, func(c *Coordinator) []Action { return c.Asked(9, nil) }, Committed},
		"another store knows": {lost, func(c *Coordinator) []Action { c.Asked(0, lost); return c.Prepared(1, 9, nil) }, Committed},
		"nobody knows":        {lost, func(c *Coordinator) []Action { c.Asked(0, lost); c.Prepared(1, 0, lost); return c.Asked(0, lost) }, Unknown},
	} {
		c := NewDirect(2)
		got := slices.Concat(c.Start(), c.Prepared(0, 0, tc.first), tc.then(c))
		if !slices.Equal(got, []Action{{Prepare, 0}, {Prepare, 1}, {Kind: AskAbort}, {Kind: Done}}) || c.Result().Outcome != tc.want {
			t.Errorf("%s: %v after %v, want %v", name, c.Result(), got, tc.want)
		}
	}
}

func TestDirectBudget(t *testing.T) {
	var b DirectBudget
	for _, phase := range []struct{ refuseEvery, least, most int }{{10, 1000, 1000}, {1, 30, 40}, {1000, 950, 1000}} {
		attempts := 0
		for range 1000 {
			if !b.Allow() {
				continue
			}
			if attempts++; attempts%phase.refuseEvery == 0 {
				b.Record(Retry)
			} else {
				b.Record(Committed)
			}
		}
		if attempts < phase.least || attempts > phase.most {
			t.Errorf("%+v: %d direct attempts", phase, attempts)
		}
	}
}
