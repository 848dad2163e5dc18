package node

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"braid/cmd/internal/base/config"
)

type traceCollector struct {
	collectorpb.UnimplementedTraceServiceServer
	hang bool

	mu       sync.Mutex
	spans    []*tracepb.Span
	resource sync.Map
}

func (c *traceCollector) Export(ctx context.Context, req *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	if c.hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range req.ResourceSpans {
		for _, a := range r.Resource.Attributes {
			c.resource.Store(a.Key, a.Value.GetStringValue())
		}
		for _, scope := range r.ScopeSpans {
			c.spans = append(c.spans, scope.Spans...)
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// request returns the span of the request for a key, or nil, and the names of its children.
func (c *traceCollector) request(key string) (request *tracepb.Span, stages []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		for _, a := range s.Attributes {
			if a.Key == "range_begin" && a.Value.GetStringValue() == key {
				request = s
			}
		}
	}
	for _, s := range c.spans {
		if request != nil && bytes.Equal(s.ParentSpanId, request.SpanId) {
			stages = append(stages, s.Name)
		}
	}
	return request, stages
}

func (c *traceCollector) startNode(t *testing.T, rate int64) *testNode {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(server, c)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	cluster := newCluster(t, 1, singleGroupMode, func(c *config.Config) {
		c.EnableTracing, c.TracingAddress, c.TracingSamplingRate, c.TracingInstanceID = true, l.Addr().String(), rate, "one"
	})
	cluster.start(cluster.nodes...)
	return cluster.nodes[0]
}

func TestTracingFollowsCallerAndRate(t *testing.T) {
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "10")
	const traceID, parentID = "0102030405060708090a0b0c0d0e0f10", "1112131415161718"
	for _, rate := range []int64{0, config.SamplingRateMax} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			var c traceCollector
			n := c.startNode(t, rate)

			// Large responses and events reach the stats handler already encoded.
			large := strings.Repeat("v", 100<<10)
			watch := n.client().Watch(within(t), "large", clientv3.WithRev(n.put("large", large)))
			if resp := <-watch; len(resp.Events) != 1 || n.get("large") != large {
				t.Fatalf("failed to read back a large value: %v", resp.Err())
			}

			put := func(key, parent string) {
				_, err := n.kv.Put(metadata.AppendToOutgoingContext(within(t), "traceparent", parent), &pb.PutRequest{Key: []byte(key)})
				n.noError(err)
			}
			n.put("no parent", "v")
			put("bad parent", "00-xyz")
			put("unsampled", "00-"+traceID+"-"+parentID+"-00")
			put("sampled\xff", "00-"+traceID+"-"+parentID+"-01")
			want := map[string]bool{"no parent": rate > 0, "bad parent": rate > 0, "unsampled": false, `sampled\xff`: true}
			n.eventually("exactly the sampled requests are exported", func() bool {
				for key, sampled := range want {
					if span, _ := c.request(key); (span != nil) != sampled {
						return false
					}
				}
				return true
			})
			span, stages := c.request(`sampled\xff`)
			if span.Name != "etcdserverpb.KV/Put" || hex.EncodeToString(span.TraceId) != traceID || hex.EncodeToString(span.ParentSpanId) != parentID {
				t.Errorf("span does not continue the caller's trace: %v", span)
			}
			if want := []string{"admission", "leader-queue", "raft-commit", "apply"}; !slices.Equal(stages, want) {
				t.Errorf("stages are %v, want %v", stages, want)
			}
			for key, want := range map[string]string{"service.name": "etcd", "service.instance.id": "one"} {
				if got, _ := c.resource.Load(key); got != want {
					t.Errorf("%s is %v, want %s", key, got, want)
				}
			}
		})
	}
}

func TestHungCollectorBlocksNeitherRequestsNorShutdown(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the flush timeout")
	}
	t.Parallel()
	n := (&traceCollector{hang: true}).startNode(t, config.SamplingRateMax)
	for range 700 { // more spans than the queue holds
		n.put("k", "v")
	}
	n.stop(n)
	if got := n.logs.FilterMessageSnippet("failed to export traces").Len(); got != 1 {
		t.Errorf("the outage was logged %d times", got)
	}
}
