package router_test

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// laggingOracle has not heard of any cut since mark.
type laggingOracle struct {
	*routertest.Store
	mark pdpb.Mark
}

func (o laggingOracle) Mark() pdpb.Mark { return o.mark }

func TestSerializableReadAboveOwnRevision(t *testing.T) {
	reads := map[string]func(*router.Router, *pb.RangeRequest) error{
		"range": func(r *router.Router, req *pb.RangeRequest) error {
			_, err := r.Range(t.Context(), req)
			return err
		},
		"stream": func(r *router.Router, req *pb.RangeRequest) error {
			_, err := streamed(r, req)
			return err
		},
		"transaction": func(r *router.Router, req *pb.RangeRequest) error {
			_, err := r.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: req}}}})
			return err
		},
	}
	s := routertest.New("m")
	writer := router.New(s, s, router.Options{})
	known := put(t, writer, "a", "1")
	lagging := laggingOracle{s, s.Mark()}
	newest := put(t, writer, "z", "2")

	for _, test := range []struct {
		name     string
		revision int64
		quorum   bool
		asksPD   bool
		want     error
	}{
		{"its own revision", known, false, false, nil},
		{"the newest revision", newest, true, true, nil},
		{"a future revision", newest + 1, true, true, regionpb.ErrorOf(regionpb.FutureRevision)},
		{"without a quorum", newest, false, true, router.ErrTimeout},
	} {
		for kind, read := range reads {
			asked := false
			s.Fail = func(op string) error {
				if op != "readpoint" {
					return nil
				}
				asked = true
				if !test.quorum {
					return errors.New("no quorum")
				}
				return nil
			}
			options := router.Options{RequestTimeout: time.Hour}
			if test.want == router.ErrTimeout {
				options.LocalWait = 10 * time.Millisecond
			}
			err := read(router.New(lagging, s, options), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, Serializable: true, Revision: test.revision})
			if !errors.Is(err, test.want) || asked != test.asksPD {
				t.Errorf("%s at %s: got %v and asked PD: %v; want %v and %v", kind, test.name, err, asked, test.want, test.asksPD)
			}
		}
	}
}
