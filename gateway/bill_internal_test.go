package gateway

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
)

// letterRater makes each key's first letter a tenant, apart from x.
type letterRater struct{}

func (letterRater) Permit(context.Context) error { return nil }

func (letterRater) Rate(key []byte) (admission.Charge, bool) {
	return admission.Charge{Tenant: key[:1], Flow: key}, key[0] != 'x'
}

func rangeOp(key, end string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
}

func sizedPutOp(key string, size int) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}}}
}

func nestedOp(r *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
}

// txnOf compares the keys, which are separated by spaces.
func txnOf(keys string, success []*pb.RequestOp, failure ...*pb.RequestOp) *pb.TxnRequest {
	r := &pb.TxnRequest{Success: success, Failure: failure}
	for _, key := range bytes.Fields([]byte(keys)) {
		r.Compare = append(r.Compare, &pb.Compare{Key: key})
	}
	return r
}

func then(ops ...*pb.RequestOp) []*pb.RequestOp { return ops }

func TestTheKeysThatARequestUsesPay(t *testing.T) {
	const unit = admission.BytesPerUnit
	large := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 10*unit)}}}
	succeeded := &pb.TxnResponse{Succeeded: true}
	failed := &pb.TxnResponse{Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: large}}}}
	for name, tc := range map[string]struct {
		req, resp proto.Message
		want      string // flow, estimate and cost of each tenant
	}{
		"no rate":           {requestOf(sizedPutOp("x", 0)), &pb.PutResponse{}, ""},
		"put":               {requestOf(sizedPutOp("a", 3*unit)), &pb.PutResponse{}, "a 4 4"},
		"list":              {requestOf(rangeOp("a", "b")), large, "a 1 11 scan"},
		"swap":              {txnOf("a", then(sizedPutOp("a", 0)), rangeOp("a", "")), succeeded, "a 2 1"},
		"failed swap":       {txnOf("a", then(sizedPutOp("a", 0)), rangeOp("a", "")), failed, "a 2 11"},
		"fenced":            {txnOf("a", then(sizedPutOp("b", 0), sizedPutOp("b2", 0))), succeeded, "b 2 2, a 1 1"},
		"fenced in tenant":  {txnOf("a-leader", then(sizedPutOp("a-event", 0))), succeeded, "a-event 2 2"},
		"unrated first key": {txnOf("x", then(sizedPutOp("a", 0))), succeeded, "a 1 1"},
		"unused branch":     {txnOf("", then(sizedPutOp("a", 0)), sizedPutOp("b", 2*unit)), succeeded, "a 1 1, b 3 0"},
		"gets":              {txnOf("", slices.Repeat(then(rangeOp("a", "")), 100)), succeeded, "a 100 100"},
		"compares":          {txnOf(strings.Repeat("a ", 100), then(rangeOp("a", ""))), succeeded, "a 100 100"},
		"nested":            {txnOf("", slices.Repeat(then(nestedOp(txnOf("", then(sizedPutOp("a", 0), sizedPutOp("b", 0), sizedPutOp("c", 0))))), 5)), succeeded, "a 5 5, b 5 5, c 5 5"},
	} {
		var got []string
		if bill := billOf(letterRater{}, tc.req); bill != nil {
			measure(letterRater{}, bill, tc.req, tc.resp)
			for _, c := range bill.Charges {
				line := fmt.Sprintf("%s %d %d", c.Flow, c.Units, c.Used)
				if c.Scan {
					line += " scan"
				}
				got = append(got, line)
			}
		}
		if got := strings.Join(got, ", "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
