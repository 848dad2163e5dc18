package statuspage

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// regionCount is a one-node cluster whose region i begins at "k" and i in five digits, and has i bytes.
type regionCount uint64

func (n regionCount) Examine(context.Context, *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	report := &doctorpb.NodeReport{Serving: true}
	s := &doctorpb.Survey{Members: []*doctorpb.Member{{Id: 1, Report: report}}}
	var start []byte
	for i := uint64(1); i <= uint64(n); i++ {
		end := fmt.Appendf(nil, "k%05d", i+1)
		s.Regions = append(s.Regions, &doctorpb.Group{Id: i, StartKey: start, EndKey: end, Peers: []*adminpb.Peer{{Store: 1}}})
		report.Replicas, start = append(report.Replicas, &doctorpb.Replica{Group: i, Leading: true, Bytes: i}), end
	}
	return s, nil
}

func (regionCount) History(_ context.Context, req *doctorpb.HistoryRequest) []*doctorpb.History {
	busy := &doctorpb.History_Period{Load: slices.Repeat([]float32{2}, len(req.StartKeys))}
	return []*doctorpb.History{{Periods: []*doctorpb.History_Period{busy}}, {Periods: []*doctorpb.History_Period{busy, {}}}}
}

func request(h http.Handler, method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, "/status/"+path, nil))
	return w
}

func TestViewOfManyRegions(t *testing.T) {
	h := New(1, regionCount(10_000), nil, nil)
	for query, want := range map[string]string{
		"":                     "10000 regions, 200 columns, rows 1-20",
		"sort=size":            "10000 regions, 200 columns, rows 10000-9981",
		"page=99999999999":     "10000 regions, 200 columns, rows 9981-10000",
		"first=51&last=100":    "50 regions, 50 columns, rows 51-70",
		"first=9999&last=1":    "2 regions, 2 columns, rows 9999-10000",
		"prefix=k0042":         "11 regions, 11 columns, rows 419-429",
		"prefix=k00420%5Cx00a": "1 regions, 1 columns, rows 420-420",
	} {
		body := request(h, "GET", "view?"+query).Body.Bytes()
		var v view
		if err := json.Unmarshal(body, &v); err != nil || len(body) > 64<<10 {
			t.Fatalf("%q: %d bytes, %v", query, len(body), err)
		}
		if got := fmt.Sprintf("%d regions, %d columns, rows %d-%d", v.Selected, len(v.Columns), v.Rows[0].ID, v.Rows[len(v.Rows)-1].ID); got != want {
			t.Errorf("%q: got %s, want %s", query, got, want)
		}
		if p := v.Heat.Periods; len(p) != 2 || p[0][0] != 4 || p[1] != nil {
			t.Errorf("%q: heat map %v", query, p)
		}
	}
}

func TestInvalidQueryIsIgnored(t *testing.T) {
	h := New(1, regionCount(30), nil, nil)
	for query, want := range map[string]string{"page=-1": "page must", "sort=age": "sort must", "prefix=k%5C": "invalid escape", "prefix=k": ""} {
		var v view
		if err := json.Unmarshal(request(h, "GET", "view?"+query).Body.Bytes(), &v); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		if v.Selected != 30 || !strings.HasPrefix(v.QueryError, want) || (v.QueryError == "") != (want == "") {
			t.Errorf("%s: %d regions and the error %q, want all and %q", query, v.Selected, v.QueryError, want)
		}
	}
}

func TestBoundariesLookDifferent(t *testing.T) {
	long := "l" + strings.Repeat("é", 100)
	keys := []string{"", "a ", "a  ", long + "1" + long, long + "2", `z"`}
	survey := &doctorpb.Survey{}
	for i, start := range keys {
		survey.Regions = append(survey.Regions, &doctorpb.Group{StartKey: []byte(start), EndKey: []byte(keys[(i+1)%len(keys)])})
	}
	s := &snapshot{Cluster: doctor.NewCluster(survey)}
	for i, want := range []string{`"a\x20"`, `"a\x20\x20"`, `"léééééé"…"éééé1léé"…`, `"léééééé"…"éééé2"`, `"z\""`} {
		if got := s.boundary([]byte(keys[i+1]), 14); got.Head+got.Tail != want {
			t.Errorf("got %s%s, want %s", got.Head, got.Tail, want)
		}
	}
}

func TestRoutes(t *testing.T) {
	h := New(1, regionCount(0), nil, nil)
	for line, want := range map[string]int{
		"GET ": 200, "GET main.js": 200, "GET view": 200, "GET missing": 404, "POST view": 405,
		"GET usage?sort=age": 400, "GET usage?prefix=%5C": 400,
	} {
		method, path, _ := strings.Cut(line, " ")
		if w := request(h, method, path); w.Code != want || !strings.HasPrefix(w.Header().Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: got %d with %v, want %d", line, w.Code, w.Header(), want)
		}
	}
}

func TestRequestsAreSummedByAge(t *testing.T) {
	node := func(periods ...*doctorpb.Requests) *doctorpb.History {
		return &doctorpb.History{Requests: &doctorpb.RequestHistory{Periods: periods}}
	}
	sum := sumRequests([]*doctorpb.History{
		node(&doctorpb.Requests{Reads: []uint32{50}, Failed: 4}, &doctorpb.Requests{Writes: []uint32{2}, Rejected: 10}),
		node(&doctorpb.Requests{Reads: []uint32{0, 0, 50}, Failed: 1}), // restarted
	})
	if got, want := fmt.Sprint(sum), "{2 {[32 0] [64 0]} {[0 16] [0 32]} [1 0] [0 2]}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
