package cases

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var kubeNodes = flag.Int("kube-nodes", 660, "Kubernetes nodes of the load in TestProgressDelay; 660 make 200 writes a second")

const (
	kubePrefix = "/registry/"
	podsPrefix = kubePrefix + "pods/"
	// progressPeriod is how often an API server requests progress while a read waits for its cache.
	progressPeriod = 100 * time.Millisecond
)

// TestProgressDelay measures at each of nine members how long a read from an API server's cache waits, beside
// Kubernetes' writes. The pods span three regions.
func TestProgressDelay(t *testing.T) {
	if !*full || *production {
		t.Skip("needs -full, without -production")
	}
	const members, duration, p99Max = 9, 30 * time.Second, 10 * time.Millisecond
	dilation := dilationOf(t, tc.Braid(t))
	splits := []string{"leases/", "minions/", "pods/", "pods/object-000002", "pods/object-000004"}
	s := start(t, members, layout{splits: kubePrefix + strings.Join(splits, ","+kubePrefix)}, "--region-replicas=3")
	patient := tc.Bounds{Timeout: 5 * time.Minute, Interval: bounds.Interval, Command: 5 * time.Minute * dilation}
	load := patient.Run(t, tc.Braid(t), "bench", "kubernetes", "--prefix="+kubePrefix, "--no-prev-kv", "--warm-up=2s",
		fmt.Sprint("--nodes=", *kubeNodes), fmt.Sprint("--duration=", duration+10*time.Second), "--endpoints="+strings.Join(s.Endpoints(), ","))
	tc.Must(t, proc.Wait(t.Context(), 8*time.Second*dilation))

	first := s.revision()
	delays, errs := make([][]time.Duration, members), make([]error, members)
	var readers sync.WaitGroup
	for node := range members {
		client := tc.Dial(t, clientv3.Config{Endpoints: []string{s.Nodes[node].Endpoint()}})
		readers.Go(func() {
			delays[node], errs[node] = s.readFromCache(client, node, int(duration/progressPeriod), dilation)
		})
		time.Sleep(progressPeriod * dilation / members)
	}
	began, cpu := time.Now(), s.cpu()
	readers.Wait()
	seconds := (time.Since(began) / dilation).Seconds()
	t.Logf("%.0f writes per second; the members use %.2f cores", float64(s.revision()-first)/seconds, (s.cpu()-cpu).Seconds()/seconds)
	for node, d := range delays {
		tc.Must(t, errs[node])
		name, p99 := s.Nodes[node].Name, quantile(d, 0.99)
		t.Logf("%s: median %v, p99 %v", name, quantile(d, 0.5).Round(10*time.Microsecond), p99.Round(10*time.Microsecond))
		if p99 > p99Max {
			target.Miss(t, "%s: the p99 of a progress response at %s is %v", t.Name(), name, p99)
		}
	}
	if status := load.Wait(); status != 0 {
		t.Errorf("the load ended with status %d: %v", status, load)
	}
	t.Log(load.Text()) // it has the delay of events
}

// dilationOf returns how many times slower the clock of a binary runs. The test's own times follow that clock.
func dilationOf(t *testing.T, bin string) time.Duration {
	match := regexp.MustCompile(`\+dilated(\d+)`).FindStringSubmatch(bounds.Run(t, bin, "--version").Text())
	if match == nil {
		return 1
	}
	return time.Duration(tc.Value(strconv.Atoi(match[1]))(t))
}

func (s *store) cpu() (total time.Duration) {
	for _, n := range s.Nodes {
		total += tc.Value(n.CPU())(s.t)
	}
	return total
}

// readFromCache gets the revision from the next member, and requests progress on a watch of all pods until a response
// reaches it. It returns the times from the first request to that response.
func (s *store) readFromCache(client *clientv3.Client, node, reads int, dilation time.Duration) (delays []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute*dilation)
	defer cancel()
	responses := client.Watch(ctx, podsPrefix, clientv3.WithPrefix())
	tick := time.NewTicker(progressPeriod * dilation)
	defer tick.Stop()
	var asked time.Time
	var wanted int64
	for len(delays) < reads {
		select {
		case r, open := <-responses:
			if !open || r.Err() != nil {
				return nil, fmt.Errorf("the watch ended: %w", errors.Join(r.Err(), ctx.Err()))
			}
			if wanted != 0 && r.IsProgressNotify() && r.Header.Revision >= wanted {
				delays, wanted = append(delays, time.Since(asked)/dilation), 0
			}
		case <-tick.C:
			if wanted == 0 {
				resp, err := s.kv((node+len(delays))%len(s.Nodes)).Range(ctx, &pb.RangeRequest{Key: []byte(podsPrefix)})
				if err != nil {
					return nil, err
				}
				wanted, asked = resp.Header.Revision, time.Now()
			}
			if err := client.RequestProgress(ctx); err != nil {
				return nil, err
			}
		}
	}
	return delays, nil
}
