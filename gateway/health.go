package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/status"
)

// Health checks what a read of one key would not show, because regions can fail independently.
type Health interface {
	// ReadLocal tests the member's own storage. Liveness probes use it in place of a serializable read, which needs
	// other members if this one has no replica of the key.
	ReadLocal() error
	// CheckRegions names the regions that cannot serve through this member. It does not block.
	CheckRegions() error
	// CheckWritable confirms the cluster's quorum, and fails if no region takes writes.
	CheckWritable(context.Context) error
	// CheckCaughtUp fails from a start until the member's voters have caught up, so that stopping another member
	// would not stop writes.
	CheckCaughtUp(context.Context) error
}

// probes serves /health, /livez and /readyz.
type probes struct {
	cfg     *Config
	metrics *metrics
}

func (p probes) register(mux *http.ServeMux) {
	mux.HandleFunc("/health", p.serveHealth)
	p.handleChecks(mux, "livez", p.livez())
	p.handleChecks(mux, "readyz", p.readyz())
}

// healthBody is what /health answers.
type healthBody struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

// serveHealth is etcd's oldest health page: alarms, leader and one read.
func (p probes) serveHealth(w http.ResponseWriter, r *http.Request) {
	if !onlyGet(w, r) {
		return
	}
	h := healthBody{Health: "true"}
	if reason := p.unhealthy(r); reason != "" {
		h = healthBody{Health: "false", Reason: reason}
	}
	body, err := json.Marshal(h)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if h.Health != "true" {
		p.metrics.healthFailures.Inc()
		p.cfg.Logger.Warn("/health error", zap.ByteString("output", body))
		http.Error(w, string(body), http.StatusServiceUnavailable)
		return
	}
	p.metrics.healthSuccess.Inc()
	w.WriteHeader(http.StatusOK)
	w.Write(body)
}

// NotReady responds to every GET as etcd's /health does without a leader.
func NotReady() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if onlyGet(w, r) {
			http.Error(w, `{"health":"false","reason":"RAFT NO LEADER"}`, http.StatusServiceUnavailable)
		}
	})
}

// unhealthy returns the reason why this member is not healthy, "" when it is.
func (p probes) unhealthy(r *http.Request) string {
	excluded := excludedBy(r)
	serializable := r.URL.Query().Get("serializable") == "true"
	for _, a := range p.cfg.Auth.Alarms() {
		if excluded[a.Alarm.String()] {
			continue
		}
		switch a.Alarm {
		case pb.AlarmType_NOSPACE:
			return "ALARM NOSPACE"
		case pb.AlarmType_CORRUPT:
			return "ALARM CORRUPT"
		}
		return "ALARM UNKNOWN"
	}
	if serializable {
		if err := p.localCheck(r.Context()); err != nil {
			return "RANGE ERROR:" + reasonOf(err)
		}
		return ""
	}
	if err := p.cfg.Guard.CheckServing(); err != nil {
		return "STANDBY ERROR:" + reasonOf(err)
	}
	if !p.hasLeader(r.Context()) {
		return "RAFT NO LEADER"
	}
	if err := p.cfg.Health.CheckRegions(); err != nil {
		return "REGION ERROR:" + err.Error()
	}
	if err := p.readCheck(r.Context()); err != nil {
		return "RANGE ERROR:" + reasonOf(err)
	}
	if err := p.catchUpCheck(r.Context()); err != nil {
		return "REGION ERROR:" + reasonOf(err)
	}
	return ""
}

// hasLeader waits for up to half an election timeout, because a planned transfer leaves a moment without a leader.
func (p probes) hasLeader(ctx context.Context) bool {
	for deadline := time.Now().Add(p.cfg.ElectionTimeout / 2); p.cfg.Cluster.Leader() == 0; time.Sleep(10 * time.Millisecond) {
		if ctx.Err() != nil || time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// reasonOf prints an error as etcd's own errors print.
func reasonOf(err error) string {
	err = toStatus(err)
	var known interface{ GRPCStatus() *status.Status }
	if errors.As(err, &known) {
		return known.GRPCStatus().Message()
	}
	return err.Error()
}

func (p probes) catchUpCheck(ctx context.Context) error {
	rctx, cancel := context.WithTimeout(ctx, p.cfg.RequestTimeout)
	defer cancel()
	return timeUp(p.cfg.Health.CheckCaughtUp(rctx), rctx, ctx)
}

// readyCheck does not depend on any one region: its failure would take all members out of service together.
func (p probes) readyCheck(ctx context.Context) error {
	if err := p.cfg.DiskHealth(); err != nil {
		return err
	}
	rctx, cancel := context.WithTimeout(ctx, p.cfg.RequestTimeout)
	defer cancel()
	return timeUp(p.cfg.Health.CheckWritable(rctx), rctx, ctx)
}

// readCheck reads a key that cannot exist. When the time is up that says so in etcd's words, whether
// the router noticed first or this check: they have the same time.
func (p probes) readCheck(ctx context.Context) error {
	if err := p.cfg.DiskHealth(); err != nil {
		return err
	}
	rctx, cancel := context.WithTimeout(ctx, p.cfg.RequestTimeout)
	defer cancel()
	_, err := p.cfg.KV.Range(rctx, &pb.RangeRequest{KeysOnly: true, Limit: 1})
	return timeUp(err, rctx, ctx)
}

// localCheck passes while the disk is stalled, because liveness probes use it and a restart does not repair a disk.
func (p probes) localCheck(context.Context) error { return p.cfg.Health.ReadLocal() }

// check is one of the named checks behind /livez and /readyz.
type check struct {
	name string
	run  func(ctx context.Context) error
}

func (p probes) livez() []check {
	return []check{{"serializable_read", p.localCheck}}
}

func (p probes) readyz() []check {
	return []check{
		{"data_corruption", func(context.Context) error {
			for _, a := range p.cfg.Auth.Alarms() {
				if a.Alarm == pb.AlarmType_CORRUPT {
					return fmt.Errorf("alarm activated: %s", a.Alarm)
				}
			}
			return nil
		}},
		{"serializable_read", p.localCheck},
		{"linearizable_read", p.readyCheck},
		{"non_learner", func(context.Context) error {
			if p.cfg.Cluster.IsLearner() {
				return fmt.Errorf("not supported for learner")
			}
			return nil
		}},
		{"caught_up", p.catchUpCheck},
	}
}

// handleChecks installs a page for all checks of a kind and one for each of them.
func (p probes) handleChecks(mux *http.ServeMux, kind string, checks []check) {
	mux.HandleFunc("/"+kind, func(w http.ResponseWriter, r *http.Request) {
		excluded := excludedBy(r)
		wanted := make([]check, 0, len(checks))
		for _, c := range checks {
			if !excluded[c.name] {
				wanted = append(wanted, c)
			}
			delete(excluded, c.name)
		}
		if len(excluded) > 0 {
			// An unknown name is no error, so that probes work across versions.
			p.cfg.Logger.Debug("some health checks cannot be excluded", zap.Int("unknown", len(excluded)))
		}
		p.serveChecks(w, r, kind, wanted)
	})
	for _, c := range checks {
		mux.HandleFunc("/"+kind+"/"+c.name, func(w http.ResponseWriter, r *http.Request) {
			p.serveChecks(w, r, kind, []check{c})
		})
	}
}

func (p probes) serveChecks(w http.ResponseWriter, r *http.Request, kind string, checks []check) {
	if !onlyGet(w, r) {
		return
	}
	var report strings.Builder
	failed := false
	for _, c := range checks {
		result, value := "success", 1.0
		if err := c.run(r.Context()); err != nil {
			failed, result, value = true, "error", 0
			fmt.Fprintf(&report, "[-]%s failed: %s\n", c.name, reasonOf(err))
		} else {
			fmt.Fprintf(&report, "[+]%s ok\n", c.name)
		}
		p.metrics.checks.WithLabelValues(kind, c.name).Set(value)
		p.metrics.checksTotal.WithLabelValues(kind, c.name, result).Inc()
	}
	if failed {
		p.cfg.Logger.Warn("health check failed", zap.String("path", r.URL.Path), zap.String("reason", report.String()))
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, verbose := r.URL.Query()["verbose"]; verbose {
		fmt.Fprint(w, report.String())
	}
	fmt.Fprint(w, "ok\n")
}

// excludedBy returns the names in the query's "exclude" parameters.
func excludedBy(r *http.Request) map[string]bool {
	set := make(map[string]bool)
	for _, name := range r.URL.Query()["exclude"] {
		if name != "" {
			set[name] = true
		}
	}
	return set
}

func onlyGet(w http.ResponseWriter, r *http.Request) bool {
	if r.Method == http.MethodGet {
		return true
	}
	w.Header().Set("Allow", http.MethodGet)
	http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
	return false
}

// anyOf says whether a list is empty, holds "*", or holds the value.
func anyOf(list []string, value string) bool {
	return len(list) == 0 || slices.Contains(list, "*") || slices.Contains(list, value)
}
