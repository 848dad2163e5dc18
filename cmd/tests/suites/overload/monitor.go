package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	probeInterval, probeTimeout    = time.Second, 5 * time.Second
	leasesPerNode, leaseTTLSeconds = 3, 5
)

var healthPaths = []string{"/livez", "/readyz", "/health"}

// newProber returns a client that opens a connection for each probe, as the kubelet does.
func newProber(as tc.Credentials) (*http.Client, error) {
	config, err := as.TLS()
	return &http.Client{Timeout: probeTimeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: config}}, err
}

func (c *cluster) probe(ctx context.Context, n *proc.Node, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.ClientURL()+path, nil)
	if err != nil {
		return err
	}
	resp, err := c.prober.Do(req)
	var body []byte
	if err == nil {
		defer resp.Body.Close()
		body, err = io.ReadAll(resp.Body)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no answer in %s", probeTimeout)
	} else if err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, strings.Join(strings.Fields(string(body)), " "))
	}
	return err
}

// monitor does beside a load what a cluster's other users do: it renews leases, probes, and runs the doctor.
type monitor struct {
	cluster *cluster
	clients []*clientv3.Client
	leases  []*lease

	renewing, visiting sync.WaitGroup

	mu     sync.Mutex
	doctor []diagnosis
}

type lease struct {
	key string
	// abandoned means that the client's keep-alive gave up, which ends a session whether or not the key remains.
	abandoned atomic.Bool
	// gap is the longest time from a renewal until the next, or until the client gave up.
	gap atomic.Int64
}

// monitored runs load beside a monitor, and records the monitor's findings in r.
func (c *cluster) monitored(ctx context.Context, r *result, load func(*monitor) error) error {
	m := &monitor{cluster: c}
	leaseCtx, stopLeases := context.WithCancel(ctx)
	defer m.close()
	defer stopLeases()
	for _, n := range c.nodes {
		if err := m.holdLeases(leaseCtx, n); err != nil {
			return err
		}
	}
	stopProbes := m.startProbes(ctx)
	err := load(m)
	r.Probes = stopProbes()
	m.visiting.Wait()
	r.Doctor = m.doctor
	if err != nil {
		return err
	}
	r.Leases = len(m.leases)
	for _, l := range m.leases {
		r.RenewalGap = max(r.RenewalGap, time.Duration(l.gap.Load()).Seconds())
	}
	r.LeasesLost, err = m.countLost(ctx)
	return err
}

// close waits for the renewals, whose context must have ended.
func (m *monitor) close() {
	m.renewing.Wait()
	for _, client := range m.clients {
		_ = client.Close() // reports only its own cancellation
	}
}

// holdLeases adds a client of some nodes, which renews its leases until ctx ends.
func (m *monitor) holdLeases(ctx context.Context, nodes ...*proc.Node) error {
	grantCtx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	client, err := m.cluster.newClient(nodes...)
	if err != nil {
		return err
	}
	m.clients = append(m.clients, client)
	for range leasesPerNode {
		granted, err := client.Grant(grantCtx, leaseTTLSeconds)
		if err != nil {
			return fmt.Errorf("failed to grant a lease: %w", err)
		}
		renewals, err := client.KeepAlive(ctx, granted.ID)
		if err != nil {
			return err
		}
		l := &lease{key: string(key(leasePrefix, len(m.leases)))}
		m.leases = append(m.leases, l)
		m.renewing.Go(func() {
			last := time.Now()
			for range renewals {
				l.gap.Store(max(l.gap.Load(), int64(time.Since(last))))
				last = time.Now()
			}
			if ctx.Err() == nil {
				l.gap.Store(max(l.gap.Load(), int64(time.Since(last))))
				m.cluster.note("the client of %s gave up lease %x, last renewed at %s", nodes[0].Name, granted.ID, last.Format(time.StampMilli))
			}
			l.abandoned.Store(true)
		})
		if _, err := client.Put(grantCtx, l.key, "", clientv3.WithLease(granted.ID)); err != nil {
			return fmt.Errorf("failed to attach a key to a lease: %w", err)
		}
	}
	return nil
}

func (m *monitor) countLost(ctx context.Context) (lost int, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, l := range m.leases {
		var resp *clientv3.GetResponse
		if err := insist(ctx, func() (err error) { resp, err = m.clients[0].Get(ctx, l.key); return err }); err != nil {
			return 0, fmt.Errorf("the cluster does not serve after the load: %w", err)
		}
		if len(resp.Kvs) == 0 || l.abandoned.Load() {
			lost++
		}
	}
	return lost, nil
}

func (m *monitor) startProbes(ctx context.Context) (stop func() map[string]summary) {
	tallies := map[string]*tally{}
	for _, path := range healthPaths {
		tallies[path] = &tally{}
	}
	pace, cancel := context.WithCancel(ctx)
	var probing sync.WaitGroup
	probing.Go(func() {
		for i := 0; proc.Wait(pace, probeInterval/time.Duration(len(healthPaths))) == nil; i++ {
			path := healthPaths[i%len(healthPaths)]
			for _, n := range m.cluster.serving() {
				probing.Go(func() {
					began := time.Now()
					tallies[path].add(began, m.cluster.probe(ctx, n, path))
				})
			}
		}
	})
	return func() map[string]summary {
		cancel()
		probing.Wait()
		summaries := map[string]summary{}
		for path, t := range tallies {
			summaries[path] = t.summary()
		}
		return summaries
	}
}

// diagnosis is one run of braid doctor.
type diagnosis struct {
	Seconds  float64   `json:"seconds"`
	Findings []finding `json:"findings"`
	Error    string    `json:"error,omitempty"`
}

type finding struct {
	Code    string `json:"code"`
	Summary string `json:"summary"`
}

// falseFindings cannot be true of a cluster whose nodes all run and reach each other.
var falseFindings = []string{"node-down", "no-report", "no-quorum", "pd-no-quorum", "no-leader", "partition"}

func (d diagnosis) wrong() bool {
	return d.Error != "" || slices.ContainsFunc(d.Findings, func(f finding) bool { return slices.Contains(falseFindings, f.Code) })
}

// callDoctor runs braid doctor after a delay, in the background.
func (m *monitor) callDoctor(ctx context.Context, after time.Duration) {
	c := m.cluster
	if c.system.name == etcd {
		return
	}
	m.visiting.Go(func() {
		if proc.Wait(ctx, after) != nil {
			return
		}
		endpoints := tc.URLs(c.serving()...)
		cmd := exec.CommandContext(ctx, c.system.bin, "doctor", "-o", "json", "--endpoints="+strings.Join(endpoints, ","))
		cmd.Args = append(cmd.Args, c.root.Flags()...)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		began := time.Now()
		out, err := cmd.Output() // findings are reported with an exit status too
		d := diagnosis{Seconds: time.Since(began).Seconds()}
		m.mu.Lock()
		defer m.mu.Unlock()
		if invalid := json.Unmarshal(out, &d); invalid != nil {
			d.Error = fmt.Sprintf("%v: %s", cmp.Or(err, invalid), strings.TrimSpace(stderr.String()))
		} else if err := os.WriteFile(filepath.Join(c.dir, fmt.Sprintf("doctor-%d.json", len(m.doctor)+1)), out, 0o644); err != nil {
			d.Error = err.Error()
		}
		m.doctor = append(m.doctor, d)
	})
}
