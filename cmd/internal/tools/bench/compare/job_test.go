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

func TestParseMachineCPU(t *testing.T) {
	got, err := parseMachineCPU("cpu  100 1 20 300 4 0 5 70 50 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n")
	if want := (machineCPU{total: 500, stolen: 70}); err != nil || got != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	for _, bad := range []string{"", "cpu 1 2 3", "intr 1 2 3 4 5 6 7 8", "cpu 1 2 3 4 5 6 7 x"} {
		if _, err := parseMachineCPU(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestStolenMeasurementsAreRepeated(t *testing.T) {
	for _, tc := range []struct {
		percents []int64 // of steal time, in each attempt that must be made
		lastNote string
	}{
		{[]int64{10}, ""},
		{[]int64{11, 0}, "repeating"},
		{[]int64{50, 50, 50}, "unreliable"},
	} {
		var machine machineCPU
		var attempts int
		var note string
		err := undisturbed(func() (machineCPU, error) { return machine, nil }, func(line string) { note = line }, func() error {
			machine.total, machine.stolen = machine.total+100, machine.stolen+tc.percents[attempts]
			attempts++
			return nil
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
	s := &side{servers: &servers{state: &cluster.State{}}, params: params{nodes: 3, Sizes: Sizes{ValueSize: 8}}, space: keysMin, note: func(string) {}}
	j := job{load: s.sized("put"), clients: 1, requests: 2, warmUp: 1}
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
