package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"
)

const (
	kubeNodesMax = 1_000_000
	kubePodsMax  = 50_000_000
	// searchNodesMin ends a search on a store that misses the limits at any load.
	searchNodesMin = 100
)

// KubeOptions describe a Kubernetes cluster and the limits that its store must meet.
type KubeOptions struct {
	Profile     KubeProfile // empty: churn
	Nodes       int         // size of the cluster, or of a search's first trial
	MaxNodes    int         // upper bound of a search
	PodsPerNode int
	PodChurn    time.Duration // each node replaces one pod per interval
	Prefix      string
	NoCompact   bool
	// NoPrevKV makes the watches those of Kubernetes 1.38, which takes previous values from its cache.
	NoPrevKV bool
	// Compactions, if not 0, spreads so many over a trial. Each discards nearly all history, and so does one
	// before the trial.
	Compactions int
	// CompactionDelay postpones those within the measured time.
	CompactionDelay time.Duration
	// Store, if set, replaces PodsPerNode. ControlPlane.Grow writes it.
	Store   KubeStore
	content KubeContent

	WriteP99, WatchLag        time.Duration
	WarmUp, Duration, Timeout time.Duration
	// Precision ends a search when the smallest failing size is within this fraction of the largest passing one.
	Precision float64

	// Optional callbacks. Settle runs between creating objects and starting a trial.
	Progress func(Progress)
	Finished func(*KubeTrial)
	Settle   func(context.Context) error
	// GCPasses returns each node's finished passes of MVCC GC. A trial goes on until its Compactions have had theirs.
	GCPasses func(context.Context) ([]int, error)
}

// DefaultKubeOptions returns the defaults of `braid bench kubernetes`.
func DefaultKubeOptions() KubeOptions {
	return KubeOptions{
		Profile: ChurnProfile, Nodes: 1000, MaxNodes: 100_000, PodsPerNode: 10, PodChurn: time.Minute, Prefix: "/braid-bench/",
		WriteP99: 100 * time.Millisecond, WatchLag: time.Second,
		WarmUp: 5 * time.Second, Duration: 30 * time.Second, Timeout: 5 * time.Second, Precision: 0.05,
	}
}

// Validate reports every invalid option.
func (o *KubeOptions) Validate() error {
	var errs []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	require(o.MaxNodes <= kubeNodesMax, "at most %d Kubernetes nodes can be simulated", kubeNodesMax)
	require(o.Nodes >= 1 && o.Nodes <= o.MaxNodes, "the number of Kubernetes nodes must be between 1 and %d, not %d", o.MaxNodes, o.Nodes)
	require(o.PodsPerNode >= 1 && o.PodsPerNode <= kubePodsMax/max(o.MaxNodes, 1), "there must be at least one pod per node, and at most %d in all", kubePodsMax)
	require(o.PodChurn >= time.Second, "the pod churn interval must be at least 1s")
	require(o.Profile == "" || o.Profile == ChurnProfile || o.Profile == RealisticProfile || o.Profile == LargePodsProfile,
		"the profile must be %s, %s or %s, not %q", ChurnProfile, RealisticProfile, LargePodsProfile, o.Profile)
	require(o.Compactions >= 0 && o.Compactions <= 1000, "there must be between 0 and 1000 compactions")
	require(o.Compactions == 0 || !o.NoCompact, "compactions cannot be both asked for and turned off")
	if o.Store != (KubeStore{}) {
		errs = append(errs, o.Store.Validate())
		require(o.Profile == RealisticProfile, "a large store needs the realistic profile")
	}
	require(o.Prefix != "", "the prefix cannot be empty")
	require(o.WriteP99 > 0 && o.WatchLag > 0 && o.Timeout > 0, "latency limits and the timeout must be positive")
	require(o.Duration >= 100*time.Millisecond && o.WarmUp >= 0, "the duration must be at least 100ms, and the warm-up cannot be negative")
	require(o.Precision >= 0.001 && o.Precision <= 1, "the precision must be between 0.001 and 1")
	return errors.Join(errs...)
}

// KubeTrial is the result of running one cluster size. Latencies count from when a request was due.
type KubeTrial struct {
	Nodes  int      `json:"nodes"`
	Passed bool     `json:"passed"`
	Missed []string `json:"missed,omitempty"` // why it did not pass
	// WritesPerSecond counts only writes whose comparison succeeded.
	WritesPerSecond float64 `json:"writes_per_second"`
	WriteP99        float64 `json:"write_p99_ms"`
	WatchLagP99     float64 `json:"watch_lag_p99_ms"`
	// GeneratorLagP99 is how late the load generator queued requests, which does not wait for the store.
	GeneratorLagP99 float64 `json:"generator_lag_p99_ms"`
	// GeneratorLimited is set if the trial failed and that lag took half of the write limit.
	GeneratorLimited bool    `json:"generator_limited"`
	Report           *Report `json:"report"`
}

// judge applies the limits.
func (t *KubeTrial) judge(o *KubeOptions) {
	miss := func(missed bool, format string, args ...any) {
		if missed {
			t.Missed = append(t.Missed, fmt.Sprintf(format, args...))
		}
	}
	miss(t.Report.Interrupted, "interrupted")
	miss(t.WritesPerSecond == 0, "no write was measured")
	miss(t.WriteP99 >= ms(int64(o.WriteP99)), "write p99 over %s", o.WriteP99)
	miss(t.WatchLagP99 >= ms(int64(o.WatchLag)), "watch lag over %s", o.WatchLag)
	miss(t.Report.Failed() > 0, "%d errors", t.Report.Failed())
	miss(t.Report.Unsent > 0, "%d requests not sent", t.Report.Unsent)
	t.Passed = len(t.Missed) == 0
	t.GeneratorLimited = !t.Passed && t.GeneratorLagP99 >= ms(int64(o.WriteP99))/2
}

func (t *KubeTrial) String() string {
	verdict := "passed"
	if !t.Passed {
		verdict = "failed (" + strings.Join(t.Missed, ", ") + ")"
	}
	if t.GeneratorLimited {
		verdict += "; the load generator itself ran " + formatMS(t.GeneratorLagP99) + " late"
	}
	return fmt.Sprintf("%d nodes: %.0f writes/s, write p99 %s, watch lag p99 %s: %s",
		t.Nodes, t.WritesPerSecond, formatMS(t.WriteP99), formatMS(t.WatchLagP99), verdict)
}

// Print writes the latencies by request and the verdict.
func (t *KubeTrial) Print(w io.Writer) error {
	if err := t.Report.Print(w); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s\n", t)
	return err
}

// KubeSearch is the result of a search for the largest cluster.
type KubeSearch struct {
	Nodes       int `json:"nodes"`        // largest size that passed, or 0
	FailedNodes int `json:"failed_nodes"` // smallest size that failed, or 0
	// GeneratorLimited is that of the smallest failed trial.
	GeneratorLimited bool         `json:"generator_limited"`
	Trials           []*KubeTrial `json:"trials"`
}

// Search looks for the largest cluster that meets the limits. If near is not 0, it starts there with
// small steps. With an error, the result covers the finished trials.
func (c *ControlPlane) Search(ctx context.Context, near int) (*KubeSearch, error) {
	return SearchSizes(&c.opts, near, func(nodes int) (*KubeTrial, error) {
		t, err := c.run(ctx, nodes, (*trial).stopWhenLost)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return t, err
	})
}

// SearchSizes brackets the limit with steps that grow to a factor of two, and then bisects.
func SearchSizes(o *KubeOptions, near int, try func(nodes int) (*KubeTrial, error)) (*KubeSearch, error) {
	s := &KubeSearch{}
	nodes, step := o.Nodes, 2.0
	if near > 0 {
		nodes, step = near, 1+o.Precision
	}
	for ; ; step = min(step*step, 2) {
		t, err := try(nodes)
		if err != nil {
			return s, fmt.Errorf("trial of %d nodes: %w", nodes, err)
		}
		s.Trials = append(s.Trials, t)
		if o.Finished != nil {
			o.Finished(t)
		}
		if t.Passed {
			s.Nodes = nodes
		} else {
			s.FailedNodes, s.GeneratorLimited = nodes, t.GeneratorLimited
		}
		low, high := float64(s.Nodes), float64(s.FailedNodes)
		switch {
		case s.Nodes == o.MaxNodes, low == 0 && high <= searchNodesMin:
			return s, nil
		case high == 0:
			nodes = min(max(int(low*step), nodes+1), o.MaxNodes)
		case low == 0:
			nodes = max(min(int(math.Ceil(high/step)), nodes-1), searchNodesMin)
		case high <= low*(1+o.Precision)+1:
			return s, nil
		default:
			nodes = max(int(math.Sqrt(low*high)), s.Nodes+1)
		}
	}
}

// Print writes the largest passing trial, or else the last one, and the conclusion.
func (s *KubeSearch) Print(w io.Writer) error {
	for _, t := range s.Trials {
		if t.Nodes == s.Nodes || s.Nodes == 0 && t.Nodes == s.FailedNodes {
			if err := t.Print(w); err != nil {
				return err
			}
		}
	}
	text := fmt.Sprintf("largest cluster: %d nodes; %d failed", s.Nodes, s.FailedNodes)
	if s.Nodes == 0 {
		text = "no trial passed"
	} else if s.FailedNodes == 0 {
		text = fmt.Sprintf("largest cluster: at least %d nodes; no trial failed", s.Nodes)
	}
	if s.GeneratorLimited {
		text += "\nwarning: the load generator was short of CPU, so the store may support more"
	}
	_, err := fmt.Fprintln(w, text)
	return err
}
