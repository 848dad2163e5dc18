// Package statuspage serves the read-only status page. The gateway authorizes its requests.
//
// The page is static files and one JSON view. The server groups, sorts and pages regions, so the size of the view
// does not grow with the cluster's.
package statuspage

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/usageview"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/internal/raftid"
)

//go:embed assets
var assets embed.FS

// policy permits only the page's own files. With no Trusted Types policy allowed, a browser that supports them also
// refuses to parse any string as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
	"form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Viewers share a survey for refreshAge. Zooming and paging accept an older one, so that they respond at once.
const (
	refreshAge = 2 * time.Second
	browseAge  = 30 * time.Second
)

// SurveyPath serves an encoded doctorpb.Survey. The doctor uses it while a node does not serve gRPC yet.
const SurveyPath = "/status/survey"

// Source examines the cluster. *survey.Service is one.
type Source interface {
	Examine(context.Context, *doctorpb.ExamineRequest) (*doctorpb.Survey, error)
	History(context.Context, *doctorpb.HistoryRequest) []*doctorpb.History
}

// Limits lists the limits of a prefix. *limit.Service is one.
type Limits interface {
	ListPrefix(ctx context.Context, prefix []byte) (*limitpb.ListResponse, error)
}

type snapshot struct {
	*doctor.Cluster
	diagnosis doctor.Diagnosis
	at        time.Time
}

type page struct {
	self      raftid.StoreID
	source    Source
	usage     *usage.Service
	limits    Limits
	latest    atomic.Pointer[snapshot]
	examining chan struct{} // a lock whose wait can be cancelled
}

// New returns the handler for /status/ of the member self.
func New(self raftid.StoreID, source Source, sizes *usage.Service, limits Limits) http.Handler {
	p := &page{self: self, source: source, usage: sizes, limits: limits, examining: make(chan struct{}, 1)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status/view", p.serveView)
	mux.HandleFunc("GET "+usage.PagePath, p.serveUsage)
	mux.HandleFunc("GET "+SurveyPath, p.serveSurvey)
	mux.HandleFunc("GET /status/{file...}", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFileFS(w, r, assets, "assets/"+cmp.Or(r.PathValue("file"), "index.html"))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", policy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	})
}

func (p *page) serveSurvey(w http.ResponseWriter, r *http.Request) {
	survey, err := p.source.Examine(r.Context(), &doctorpb.ExamineRequest{})
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	body, err := proto.Marshal(survey)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/x-protobuf")
	w.Write(body)
}

func (p *page) serveUsage(w http.ResponseWriter, r *http.Request) {
	prefix, prefixErr := parseKey(r.URL.Query().Get("prefix"))
	order, orderErr := usageview.ParseOrder(cmp.Or(r.URL.Query().Get("sort"), "size"))
	if err := errors.Join(prefixErr, orderErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	report, err := p.usage.Scan(r.Context(), usage.Query{Prefix: prefix, Depth: 1, Top: 20, Order: order, Rates: true})
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	view := usageview.New(report)
	view.CheckOrder(order, report)
	view.AddTenants(p.limits.ListPrefix(r.Context(), prefix))
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(view) // fails only if the viewer has gone
}

func (p *page) serveView(w http.ResponseWriter, r *http.Request) {
	q, queryErr := parseQuery(r.URL.Query())
	s, err := p.snapshot(r.Context(), q.maxAge)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	v, ranges := s.view(q)
	v.Server, v.Others = s.Name(uint64(p.self)), s.otherPages(uint64(p.self))
	if queryErr != nil {
		v.QueryError = queryErr.Error()
	}
	histories := p.source.History(r.Context(), ranges)
	v.Heat, v.Requests = sumHistories(histories, len(v.Columns)), sumRequests(histories)
	body, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(body)
}

func (p *page) snapshot(ctx context.Context, maxAge time.Duration) (*snapshot, error) {
	old := p.latest.Load()
	if old != nil && time.Since(old.at) < maxAge {
		return old, nil
	}
	select {
	case p.examining <- struct{}{}:
		defer func() { <-p.examining }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s := p.latest.Load(); s != old && s != nil {
		return s, nil
	}
	survey, err := p.source.Examine(ctx, &doctorpb.ExamineRequest{})
	if err != nil {
		return nil, err
	}
	s := &snapshot{doctor.NewCluster(survey), doctor.Diagnose(survey), time.Now()}
	for i := range s.diagnosis.Findings {
		s.diagnosis.Findings[i].Regions = nil // there can be thousands; the evidence names some
	}
	slices.SortStableFunc(s.diagnosis.Nodes, byZone)
	p.latest.Store(s)
	at := s.at
	time.AfterFunc(browseAge, func() { // free the memory when nobody looks any more
		if s := p.latest.Load(); s != nil && s.at.Equal(at) {
			p.latest.CompareAndSwap(s, nil)
		}
	})
	return s, nil
}
