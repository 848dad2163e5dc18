package gateway_test

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway"
)

// TestRPCCounters: requests and messages are counted alike with and without histograms.
func TestRPCCounters(t *testing.T) {
	counted := func(extensive bool) (lines []string) {
		f := start(t, func(c *gateway.Config) { c.ExtensiveMetrics = extensive })
		kv := pb.NewKVClient(f.conn)
		for _, key := range []string{"a", "b", ""} { // the last is refused
			_, _ = kv.Put(t.Context(), &pb.PutRequest{Key: []byte(key)})
		}
		for _, key := range []string{"a", ""} {
			s, err := kv.RangeStream(t.Context(), &pb.RangeRequest{Key: []byte(key)})
			for err == nil {
				_, err = s.Recv()
			}
			if key != "" && !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
		}
		_, body, _ := fetch(t, "GET", "http://"+f.addr+"/metrics", "")
		for line := range strings.Lines(body) {
			for _, name := range []string{"started", "handled", "msg_received", "msg_sent"} {
				if strings.HasPrefix(line, "grpc_server_"+name+"_total{") {
					lines = append(lines, line)
				}
			}
		}
		return lines
	}
	basic, extensive := counted(false), counted(true)
	if !slices.Equal(basic, extensive) {
		t.Errorf("basic:\n%sextensive:\n%s", strings.Join(basic, ""), strings.Join(extensive, ""))
	}
	if n := len(slices.DeleteFunc(basic, func(l string) bool { return strings.HasSuffix(l, " 0\n") })); n != 10 {
		t.Errorf("%d counters are not 0", n)
	}
}
