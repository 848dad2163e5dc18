package compare

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"braid/cmd/internal/tools/cluster"
)

func TestStolenMeasurementsAreRepeated(t *testing.T) {
	for _, tc := range []struct {
		percents []int64 // of steal time, in each attempt that must be made
		lastNote string
	}{
		{[]int64{10}, ""},
		{[]int64{11, 0}, "repeating"},
		{[]int64{50, 50, 50}, "unreliable"},
	} {
		var attempts int
		var note string
		err := undisturbed(func(line string) { note = line }, func() (float64, error) {
			attempts++
			return float64(tc.percents[attempts-1]) / 100, nil
		})
		if err != nil || attempts != len(tc.percents) || !strings.Contains(note, tc.lastNote) || (note == "") != (tc.lastNote == "") {
			t.Errorf("%v: %d attempts, note %q, %v", tc.percents, attempts, note, err)
		}
	}
}

// putRecorder is a node that reports each put.
type putRecorder struct {
	pb.UnimplementedKVServer
	node int
	puts chan<- int
}

func (*putRecorder) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func (r *putRecorder) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	r.puts <- r.node
	return &pb.PutResponse{}, nil
}

func TestLoneClientVisitsEachNodeInTurn(t *testing.T) {
	puts := make(chan int, attemptsMax*9)
	s := &side{servers: &servers{clusterID: clusterID{nodes: 3}, state: &cluster.State{}, note: func(string) {}}, params: params{Sizes: Sizes{ValueSize: 8}}, space: keysMin}
	j := job{load: s.load("put"), clients: 1, requests: 2, warmUp: 1}
	for node := range s.nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		pb.RegisterKVServer(server, &putRecorder{node: node, puts: puts})
		go server.Serve(l)
		defer server.Stop()
		j.target.Endpoints = append(j.target.Endpoints, l.Addr().String())
	}
	if v, err := s.atEachNode(t.Context(), j, "", "puts"); err != nil || v.value <= 0 || len(puts) < 9 {
		t.Fatalf("%+v after %d puts: %v", v, len(puts), err)
	}
	for i := range len(puts) {
		if node := <-puts; node != i/3%3 {
			t.Errorf("put %d went to node %d", i, node)
		}
	}
}
