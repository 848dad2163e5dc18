package etcdrule

import (
	"reflect"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestPut(t *testing.T) {
	old, value := []byte("old"), []byte("new")
	leased := KeyState{Version: 3, Lease: 7, Value: old}
	for name, tc := range map[string]struct {
		req        *pb.PutRequest
		prev, want KeyState
		detach     int64
	}{
		"create":       {&pb.PutRequest{Value: value, Lease: 7}, KeyState{}, KeyState{1, 7, value}, 0},
		"same lease":   {&pb.PutRequest{Value: value, Lease: 7}, leased, KeyState{4, 7, value}, 0},
		"other lease":  {&pb.PutRequest{Value: value, Lease: 8}, leased, KeyState{4, 8, value}, 7},
		"ignore lease": {&pb.PutRequest{Value: value, IgnoreLease: true}, leased, KeyState{4, 7, value}, 0},
		"ignore value": {&pb.PutRequest{IgnoreValue: true}, leased, KeyState{4, 0, old}, 7},
	} {
		if got, detach := Put(tc.req, tc.prev); !reflect.DeepEqual(got, tc.want) || detach != tc.detach {
			t.Errorf("%s: got %+v, detach %d; want %+v, detach %d", name, got, detach, tc.want, tc.detach)
		}
	}
}
