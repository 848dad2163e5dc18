package node

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/tools/freeport"
	"braid/internal/raftid"
)

// httpStatus returns the status of a page, or 0 and the error.
func httpStatus(u url.URL, path string) (int, string) {
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(u.String() + path)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(body)
}

// diagnosis returns the doctor's findings, as this node's survey shows them.
func (n *testNode) diagnosis() string {
	survey, err := doctorpb.NewDoctorClient(n.conn).Examine(within(n.t), &doctorpb.ExamineRequest{})
	n.noError(err)
	return fmt.Sprint(doctor.Diagnose(survey).Findings)
}

// fillRegion writes values of which a snapshot takes minutes at crawlingSnapshots' rate.
func (n *testNode) fillRegion(prefix string) {
	for i := range byte(16) {
		n.put(fmt.Sprint(prefix, i), blobValue(i))
	}
}

func crawlingSnapshots(c *config.Config) { c.RegionSnapshotRate = 1 << 10 }

func TestLiveWhileStarting(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	port, err := freeport.Range(1)
	c.noError(err)
	n := c.nodes[0]
	n.cfg.ListenMetricsURLs = []url.URL{{Scheme: "http", Host: fmt.Sprintf("127.0.0.1:%d", port)}}
	expectLive := func(when string) {
		for _, u := range []url.URL{n.cfg.ListenMetricsURLs[0], n.cfg.ListenClientURLs[0]} {
			for path, want := range map[string]int{"/livez": 200, "/health?serializable=true": 200, "/metrics": 200, "/readyz": 503, "/health": 503} {
				got, body := httpStatus(u, path)
				if got != want || path == "/metrics" && !strings.Contains(body, "\netcd_server_has_leader 0\n") {
					t.Fatalf("%s, %s%s is %d, want %d: %.200s", when, &u, path, got, want, body)
				}
			}
		}
	}

	// The hook holds the start where an import or a salvage would.
	held, resume := context.WithCancel(t.Context())
	ctx, cancel := context.WithCancel(within(t))
	bound, started, tune := make(chan struct{}), make(chan error, 1), c.tune
	tune.onBound = func() { close(bound); <-held.Done() }
	go func() {
		defer close(started)
		var err error
		if n.n, err = start(ctx, n.cfg, tune); err != nil {
			started <- err
		}
	}()
	defer func() { resume(); cancel(); <-started }()
	<-bound
	expectLive("before storage is open")

	// Clients that come this early wait, and are served later.
	n.conn, err = grpc.NewClient(n.cfg.ListenClientURLs[0].Host, grpc.WithTransportCredentials(insecure.NewCredentials()))
	c.noError(err)
	put, version := make(chan error, 1), make(chan int, 1)
	go func() { put <- second(pb.NewKVClient(n.conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})) }()
	go func() { status, _ := httpStatus(n.cfg.ListenClientURLs[0], "/version"); version <- status }()
	expectLive("with clients waiting")

	resume()
	c.eventually("it waits for a quorum", func() bool { return n.logs.FilterMessageSnippet("waiting for a quorum").Len() > 0 })
	expectLive("without a quorum")
	c.start(c.nodes[1:]...)
	c.noError(<-started)
	c.noError(<-put)
	if status := <-version; status != http.StatusOK {
		t.Errorf("an early request for /version got status %d", status)
	}
	c.eventually("it is ready", func() bool {
		status, _ := httpStatus(n.cfg.ListenMetricsURLs[0], "/readyz")
		return status == http.StatusOK
	})
}

func TestReadinessWaitsForCatchUp(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.hastenHealth()
	c.start(c.nodes...)
	up, late := c.nodes[0], c.nodes[2]
	up.putApplied("a", "old")
	region := up.regionOf("a").ID
	c.stop(late)
	up.putApplied("a", "new")
	missed, _ := up.n.raft.Status(region) // not the log of late before its stop, which grows as it transfers leadership
	up.fillRegion("b")
	c.awaitTruncation(region, "c", missed.Last)

	crawlingSnapshots(late.cfg)
	c.start(late)
	for _, path := range []string{"/readyz", "/health"} {
		if w := late.probePage(path); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), fmt.Sprint("region ", region)) {
			t.Errorf("%s is %d while a snapshot is outstanding: %s", path, w.Code, w.Body)
		}
	}
	late.awaitProbe("/livez", http.StatusOK, "")
	for _, req := range []*pb.RangeRequest{{Key: []byte("a")}, {Key: []byte("a"), RangeEnd: []byte("b")}} {
		if resp, err := late.kv.Range(within(t), req); err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "new" {
			t.Errorf("read through the lagging node: %v, %v", resp, err)
		}
	}
	var findings string
	c.eventually("the doctor reports the replica", func() bool {
		findings = up.diagnosis()
		return strings.Contains(findings, "a snapshot is arriving") || strings.Contains(findings, "systemctl restart")
	})
	if strings.Contains(findings, "systemctl restart") {
		t.Errorf("the doctor advises a restart: %s", findings)
	}

	late.cfg.RegionSnapshotRate = up.cfg.RegionSnapshotRate
	c.restart(late)
	late.awaitProbe("/readyz", http.StatusOK, "")
	if v, _, err := late.n.engine.Get([]byte("a"), late.n.current()); err != nil || string(v.Value) != "new" {
		t.Errorf("the ready node holds %q, %v", v.Value, err)
	}
}

// awaitTruncation writes under prefix until the running nodes have dropped a log entry of its region.
func (c *testCluster) awaitTruncation(region raftid.GroupID, prefix string, index uint64) {
	c.eventually("the logs are truncated", func() bool {
		c.churn(c.nodes[0], prefix, 160)
		for _, n := range c.nodes {
			if n.n == nil {
				continue
			}
			c.noError(n.n.host.Flush())
			if st, _ := n.n.raft.Status(region); st.First <= index {
				return false
			}
		}
		return true
	})
}
