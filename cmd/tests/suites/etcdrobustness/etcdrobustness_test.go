package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"

	"braid/cmd/tests/control"
	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

func TestMain(m *testing.M) {
	// On a busy machine no request meets the suite's 200 ms. Faults still outlast this timeout.
	traffic.RequestTimeout = time.Second
	m.Run()
}

// TestPartition is a round of Kubernetes' traffic with the oracle's leader cut off, where namespaces
// can be made.
func TestPartition(t *testing.T) {
	net, err := netns.New(largecluster.Members)
	if err != nil {
		t.Skipf("network namespaces cannot be made here: %v", err)
	}
	defer func() {
		if err := net.Close(); err != nil {
			t.Error(err)
		}
	}()
	bin, err := etcdbin.RecordingBraid()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range profiles {
		if p.name != "KubernetesHigh" {
			continue
		}
		r := &round{nodes: largecluster.Members, bin: bin, net: net, profile: p, seed: 2, fault: fault.PartitionOracle, dir: t.TempDir()}
		if err := r.run(context.Background()); err != nil {
			t.Error(err)
		}
		t.Log(r.line())
	}
}

// TestRound runs a round, and then judges it with planted faults: each must be found.
func TestRound(t *testing.T) {
	bin, err := etcdbin.RecordingBraid()
	if err != nil {
		t.Fatal(err)
	}
	r := &round{nodes: 5, manual: true, bin: bin, profile: profiles[0], seed: 1, fault: fault.MoveAndKill, dir: t.TempDir()}
	if err := r.run(context.Background()); err != nil {
		t.Fatal(err)
	}
	t.Log(r.line())
	dir := filepath.Join(r.dir, reportDir)
	if err := recheck(dir); err != nil {
		t.Fatalf("judged again: %v", err)
	}
	load := func() ([]report.ClientReport, []model.EtcdRequest) {
		requests, err := report.LoadClusterPersistedRequests(zap.NewNop(), dir)
		if err != nil {
			t.Fatal(err)
		}
		reports, err := report.LoadClientReports(dir)
		if err != nil {
			t.Fatal(err)
		}
		return reports, requests
	}
	for _, tc := range []struct {
		name, want string
		plant      func([]report.ClientReport, []model.EtcdRequest) ([]report.ClientReport, []model.EtcdRequest)
	}{
		{"a request lost from the record", "", func(r []report.ClientReport, q []model.EtcdRequest) ([]report.ClientReport, []model.EtcdRequest) {
			// A lost compaction changes no revision, and may go unnoticed.
			i := len(q)/2 + slices.IndexFunc(q[len(q)/2:], func(q model.EtcdRequest) bool {
				return q.Type == model.Txn && slices.ContainsFunc(q.Txn.OperationsOnSuccess, func(op model.EtcdOperation) bool { return op.Type == model.PutOperation })
			})
			return r, slices.Delete(q, i, i+1)
		}},
		{"an event lost", "Reliable", func(r []report.ClientReport, q []model.EtcdRequest) ([]report.ClientReport, []model.EtcdRequest) {
			w := busiest(r)
			w.Responses = slices.Delete(w.Responses, len(w.Responses)/2, len(w.Responses)/2+1)
			return r, q
		}},
		{"an event twice", "Unique", func(r []report.ClientReport, q []model.EtcdRequest) ([]report.ClientReport, []model.EtcdRequest) {
			w := busiest(r)
			// Repeating a whole response of several revisions would be reported as a wrong order.
			resp := &w.Responses[len(w.Responses)/2]
			resp.Events = append(resp.Events, resp.Events[len(resp.Events)-1])
			return r, q
		}},
		{"a stale read", "recorded order", func(r []report.ClientReport, q []model.EtcdRequest) ([]report.ClientReport, []model.EtcdRequest) {
			for i := range r {
				for k := range r[i].KeyValue {
					op := &r[i].KeyValue[k]
					request, response := op.Input.(model.EtcdRequest), op.Output.(model.MaybeEtcdResponse)
					if request.Type == model.Range && request.Range.Revision == 0 && response.Error == "" && len(response.Range.KVs) > 0 && response.Range.KVs[0].ModRevision > 2 {
						kvs := slices.Clone(response.Range.KVs)
						kvs[0].ModRevision--
						got := *response.Range
						got.KVs = kvs
						response.Range = &got
						op.Output = response
						return r, q
					}
				}
			}
			t.Fatal("no read")
			return r, q
		}},
	} {
		reports, requests := tc.plant(load())
		_, err := judge(zap.NewNop(), false, reports, requests)
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
}

// TestNodeExit checks that a node which dies unexpectedly fails the round, with its exit status.
func TestNodeExit(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	bin, err := etcdbin.RecordingBraid()
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := proc.NewCluster(bin, t.TempDir(), replicas, "--region-split-keys=key5")
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Kill()
	if err := cluster.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	r := &round{nodes: replicas, cluster: cluster, profile: profiles[0], fault: fault.StopAny, rng: rand.New(rand.NewPCG(1, 1)), log: zap.NewNop()}
	r.mover = control.Mover{Control: control.Braid{Cluster: cluster}, Cluster: cluster, Rand: r.rng}
	defer time.AfterFunc(beforeFault, func() {
		if err := cluster.Nodes[2].Kill(); err != nil {
			t.Error(err)
		}
	}).Stop()
	_, err = r.drive(t.Context())
	if err == nil || errors.Is(err, errWatcherStuck) || !strings.Contains(err.Error(), "n3 exited (signal: killed)") {
		t.Fatalf("got %v, want the exit of n3", err)
	}
}

// busiest is the watch that was sent most, without what brought no events.
func busiest(reports []report.ClientReport) *model.WatchOperation {
	var most *model.WatchOperation
	for i := range reports {
		for k := range reports[i].Watch {
			w := &reports[i].Watch[k]
			w.Responses = slices.DeleteFunc(w.Responses, func(r model.WatchResponse) bool { return len(r.Events) == 0 })
			if most == nil || len(w.Responses) > len(most.Responses) {
				most = w
			}
		}
	}
	return most
}
