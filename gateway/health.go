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

// healthBody is what /health answers.
type healthBody struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

// serveHealth is etcd's oldest health page: alarms, leader and one read.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	if !onlyGet(w, r) {
		return
	}
	h := healthBody{Health: "true"}
	if reason := s.unhealthy(r); reason != "" {
		h = healthBody{Health: "false", Reason: reason}
	}
	body, err := json.Marshal(h)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if h.Health != "true" {
		s.metrics.healthFailures.Inc()
		s.cfg.Logger.Warn("/health error", zap.ByteString("output", body))
		http.Error(w, string(body), http.StatusServiceUnavailable)
		return
	}
	s.metrics.healthSuccess.Inc()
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
func (s *Server) unhealthy(r *http.Request) string {
	excluded := excludedBy(r)
	serializable := r.URL.Query().Get("serializable") == "true"
	for _, a := range s.alarms() {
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
	if g, ok := s.cfg.Guard.(ServingChecker); ok && !serializable {
		if err := g.CheckServing(); err != nil {
			return "STANDBY ERROR:" + reasonOf(err)
		}
	}
	if !serializable && !s.hasLeader(r.Context()) {
		return "RAFT NO LEADER"
	}
	if regions, ok := s.cfg.Cluster.(RegionChecker); ok && !serializable {
		if err := regions.CheckRegions(); err != nil {
			return "REGION ERROR:" + err.Error()
		}
	}
	if err := s.readCheck(serializable)(r.Context()); err != nil {
		return "RANGE ERROR:" + reasonOf(err)
	}
	if c, ok := s.cfg.Cluster.(CatchUpChecker); ok && !serializable {
		if err := s.catchUpCheck(c)(r.Context()); err != nil {
			return "REGION ERROR:" + reasonOf(err)
		}
	}
	return ""
}

// hasLeader waits for up to half an election timeout, because a planned transfer leaves a moment without a leader.
func (s *Server) hasLeader(ctx context.Context) bool {
	for deadline := time.Now().Add(s.cfg.ElectionTimeout / 2); s.cfg.Cluster.Leader() == 0; time.Sleep(10 * time.Millisecond) {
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

// ServingChecker is a Guard that may refuse all clients. That fails /health, but not /readyz: rolling updates wait for
// that, and must be able to replace the flags that cause the refusal.
type ServingChecker interface {
	// CheckServing returns the gRPC error that every read gets, or nil. It does not block.
	CheckServing() error
}

// LocalReader is a Cluster whose member can test its own storage. Liveness probes use it in place
// of a serializable read, which needs other members if this one has no replica of the key.
type LocalReader interface {
	ReadLocal() error
}

// RegionChecker is a Cluster whose regions can fail independently, which a read of one key would not show.
type RegionChecker interface {
	// CheckRegions names the regions that cannot serve through this member. It does not block.
	CheckRegions() error
	// CheckWritable confirms the cluster's quorum, and fails if no region takes writes.
	CheckWritable(context.Context) error
}

// CatchUpChecker is a Cluster whose member can serve clients through its peers while its own replicas lag.
type CatchUpChecker interface {
	// CheckCaughtUp fails from a start until the member's voters have caught up, so that stopping another member
	// would not stop writes.
	CheckCaughtUp(context.Context) error
}

func (s *Server) catchUpCheck(c CatchUpChecker) func(context.Context) error {
	return func(ctx context.Context) error {
		rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		defer cancel()
		return timeUp(c.CheckCaughtUp(rctx), rctx, ctx)
	}
}

// readyCheck does not depend on any one region: its failure would take all members out of service together.
func (s *Server) readyCheck(ctx context.Context) error {
	regions, ok := s.cfg.Cluster.(RegionChecker)
	if !ok {
		return s.readCheck(false)(ctx)
	}
	if s.cfg.DiskHealth != nil {
		if err := s.cfg.DiskHealth(); err != nil {
			return err
		}
	}
	rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	return timeUp(regions.CheckWritable(rctx), rctx, ctx)
}

// readCheck reads a key that cannot exist. When the time is up that says so in etcd's words, whether
// the router noticed first or this check: they have the same time.
func (s *Server) readCheck(serializable bool) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		// Liveness probes stay green: a restart does not repair a disk.
		if !serializable && s.cfg.DiskHealth != nil {
			if err := s.cfg.DiskHealth(); err != nil {
				return err
			}
		}
		if local, ok := s.cfg.Cluster.(LocalReader); ok && serializable {
			return local.ReadLocal()
		}
		rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		defer cancel()
		_, err := s.cfg.KV.Range(rctx, &pb.RangeRequest{KeysOnly: true, Limit: 1, Serializable: serializable})
		return timeUp(err, rctx, ctx)
	}
}

// check is one of the named checks behind /livez and /readyz.
type check struct {
	name string
	run  func(ctx context.Context) error
}

func (s *Server) livez() []check {
	return []check{{"serializable_read", s.readCheck(true)}}
}

func (s *Server) readyz() []check {
	checks := []check{
		{"data_corruption", func(context.Context) error {
			for _, a := range s.alarms() {
				if a.Alarm == pb.AlarmType_CORRUPT {
					return fmt.Errorf("alarm activated: %s", a.Alarm)
				}
			}
			return nil
		}},
		{"serializable_read", s.readCheck(true)},
		{"linearizable_read", s.readyCheck},
		{"non_learner", func(context.Context) error {
			if s.cfg.Cluster.IsLearner() {
				return fmt.Errorf("not supported for learner")
			}
			return nil
		}},
	}
	if c, ok := s.cfg.Cluster.(CatchUpChecker); ok {
		checks = append(checks, check{"caught_up", s.catchUpCheck(c)})
	}
	return checks
}

// handleChecks installs a page for all checks of a kind and one for each of them.
func (s *Server) handleChecks(mux *http.ServeMux, kind string, checks []check) {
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
			s.cfg.Logger.Debug("some health checks cannot be excluded", zap.Int("unknown", len(excluded)))
		}
		s.serveChecks(w, r, kind, wanted)
	})
	for _, c := range checks {
		mux.HandleFunc("/"+kind+"/"+c.name, func(w http.ResponseWriter, r *http.Request) {
			s.serveChecks(w, r, kind, []check{c})
		})
	}
}

func (s *Server) serveChecks(w http.ResponseWriter, r *http.Request, kind string, checks []check) {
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
		s.metrics.checks.WithLabelValues(kind, c.name).Set(value)
		s.metrics.checksTotal.WithLabelValues(kind, c.name, result).Inc()
	}
	if failed {
		s.cfg.Logger.Warn("health check failed", zap.String("path", r.URL.Path), zap.String("reason", report.String()))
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
