package main

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// planted returns a result without any failure, changed by edit.
func planted(edits ...func(*result)) *result {
	r := &result{
		System:      underTest,
		Clients:     service{Nodes: 2, Requests: 400, PerRound: 14, Pause: 20 * time.Millisecond},
		Target:      service{Nodes: 1, Requests: 200, PerRound: 7, Pause: 20 * time.Millisecond},
		WrongProbes: map[string]int{},
	}
	for _, edit := range edits {
		edit(r)
	}
	return r
}

func named(system string) func(*result) {
	return func(r *result) { r.System, r.Digest = system, system }
}

func TestVerdict(t *testing.T) {
	failover := func(failed int, pause time.Duration, elections int) *result {
		return planted(func(r *result) { r.Clients.Failed, r.Clients.Pause, r.Elections = failed, pause, elections })
	}
	isolated := func(r *result) { r.Target.Failed, r.Target.Pause = 100, 12*time.Second }
	wrong := func(path string, n int) *result { return planted(func(r *result) { r.WrongProbes[path] = n }) }
	for _, tc := range []struct {
		name        string
		braid, etcd *result
		want        []string
	}{
		{"equal", planted(), planted(), nil},
		{"better", planted(), failover(30, 2*time.Second, 1), nil},
		{"one failure where etcd has none", failover(1, 0, 0), planted(), []string{"failed"}},
		{"an election where etcd has none", failover(0, 0, 1), planted(), []string{"elections"}},
		{"pause within the resolution", failover(0, 1020*time.Millisecond, 0), planted(), nil},
		{"pause beyond the resolution", failover(0, 1021*time.Millisecond, 0), planted(), []string{"pause"}},
		{"at the limit of election jitter", failover(20+4*14, 3*time.Second, 2), failover(20, time.Second, 1), nil},
		{"beyond election jitter", failover(21+4*14, 3001*time.Millisecond, 3), failover(20, time.Second, 1), []string{"failed", "pause", "elections"}},
		{"the target hides nothing", planted(isolated, func(r *result) { r.Clients.Failed, r.Clients.Pause = 1, 5*time.Second }), planted(isolated), []string{"failed", "pause"}},
		{"only the target", planted(isolated), planted(), []string{"target failed", "target pause"}},
		{"lost lease", planted(func(r *result) { r.LeasesLost = 1 }), failover(20, time.Second, 1), []string{"leases lost"}},
		{"overdue lease", planted(func(r *result) { r.LeasesOverdue = 1 }), planted(), []string{"leases overdue"}},
		{"transfers", planted(func(r *result) { r.Transfers = 5 }), planted(), nil},
		{"wrong on another endpoint", wrong(readyz, 1), wrong(health, 9), []string{readyz}},
		{"both wrong", wrong(livez, 15), wrong(livez, 9), nil},
		{"wrong for longer", wrong(livez, 16), wrong(livez, 9), []string{livez}},
	} {
		o := judge(cell{}, true, tc.braid, tc.etcd)
		if !slices.Equal(o.Reasons, tc.want) || (o.Verdict == verdictWorse) != (tc.want != nil) {
			t.Errorf("%s: %s %q, want %q", tc.name, o.Verdict, o.Reasons, tc.want)
		}
		if misses, err := summarize([]outcome{o}); (err != nil || misses != nil) != (tc.want != nil) {
			t.Errorf("%s: summary %q, %v", tc.name, misses, err)
		}
	}
}

func TestOnlySpeedAndDocumentedDifferencesAreMisses(t *testing.T) {
	slow := func(r *result) { r.Clients.Pause, r.Target.Pause = 3*time.Second, 3*time.Second }
	election := func(r *result) { r.Clients.Failed, r.Elections = 5, 1 }
	for _, tc := range []struct {
		cell  string
		braid *result
		miss  bool
	}{
		{"slow/six", planted(slow), true},
		{"paused-follower/apart", planted(slow, election), true},
		{"paused-follower/six", planted(election), true},
		{"paused-follower/together", planted(election), false},
		{"cut-followers/apart", planted(slow, election), false},
		{"paused-follower/apart", planted(election, func(r *result) { r.LeasesLost = 1 }), false},
		{"slow/six", planted(slow, func(r *result) { r.LeasesOverdue = 1 }), false},
		{"slow/six", planted(func(r *result) { r.WrongProbes[readyz] = 1 }), false},
		{"failover-behind/six", planted(func(r *result) { r.WrongProbes[readyz] = 1 }), true},
		{"failover-behind/six", planted(func(r *result) { r.WrongProbes[livez] = 1 }), false},
	} {
		o := judge(selectCells(regexp.MustCompile("^" + tc.cell + "$"))[0], true, tc.braid, planted())
		if misses, err := summarize([]outcome{o}); (misses != nil) != tc.miss || (err == nil) != tc.miss {
			t.Errorf("%s: misses %q, failure %v", o, misses, err)
		}
	}
}

func TestBestReleaseCountsInEachMeasure(t *testing.T) {
	paused := func(r *result) { r.Clients.Pause = 3 * time.Second }
	failed := func(r *result) { r.Clients.Failed = 1 }
	older, newer := planted(named("0.6"), failed), planted(named("0.7"), paused)
	for _, tc := range []struct {
		braid *result
		want  []string
	}{
		{planted(), nil},
		{planted(paused), []string{"pause against 0.6"}},
		{planted(failed), []string{"failed against 0.7"}},
	} {
		// Against etcd, both measures would be tolerable in this cell.
		o := judge(cellNamed("paused-follower/apart"), true, tc.braid, nil, older, newer)
		if _, err := summarize([]outcome{o}); !slices.Equal(o.Reasons, tc.want) || (err != nil) != (tc.want != nil) {
			t.Errorf("%s: failure %v, want the reasons %q", o, err, tc.want)
		}
	}
}

func TestEvenConditionsChangeNoLeaderOrStanding(t *testing.T) {
	for want, spoil := range map[string]func(*result){
		"transfers":   func(r *result) { r.Transfers = 1 },
		"leader lost": func(r *result) { r.Elections = 1 },
		"last choice": func(r *result) { r.LastChoices = []string{"n1: slow"} },
	} {
		o := judge(cellNamed("narrow-added/apart"), true, planted(spoil), nil, planted(named("0.7"), spoil))
		if !slices.Equal(o.Reasons, []string{want}) || o.Tolerable {
			t.Errorf("got %s, want %q although the control did the same", o, want)
		}
	}
}

func cellNamed(name string) cell { return selectCells(regexp.MustCompile("^" + name + "$"))[0] }

func TestIncompleteCellDoesNotPass(t *testing.T) {
	broken := &result{Error: "n1 exited"}
	for _, o := range []outcome{judge(cell{}, true, broken, planted()), judge(cell{}, true, planted(), broken), judge(cell{}, true, broken, nil),
		judge(cell{}, true, planted(), nil, broken)} {
		if _, err := summarize([]outcome{o}); o.Verdict != verdictError || err == nil || !strings.Contains(o.String(), broken.Error) {
			t.Errorf("got %s", o)
		}
	}
	if o := judge(cell{}, true, planted(func(r *result) { r.Clients.Failed = 1 }), nil); o.Verdict != verdictNone {
		t.Errorf("one system: %s", o)
	}
}

func TestMarkdown(t *testing.T) {
	braid := planted(func(r *result) { r.Target.Failed, r.WrongProbes[readyz] = 3, 2 })
	var out bytes.Buffer
	if err := writeMarkdown(&out, []outcome{judge(cell{conditions[0], shapes[0]}, true, braid, planted(named(etcd)))}); err != nil {
		t.Fatal(err)
	}
	want := "| none/together | 0 (3) / 0 (0) | 0.0 (0.0) / 0.0 (0.0) | 0 / 0 | 0 / 0 | 0 / 0 | readyz 2 / 0 | worse: target failed, /readyz |\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s\nwant the last row\n%s", &out, want)
	}
}

// script returns a history with one request per character and round: . succeeds at once, x fails and - is skipped.
func script(operations ...string) (h history) {
	for op, outcomes := range operations {
		for i, c := range outcomes {
			at := time.Duration(i) * round
			r := request{Operation: string(rune('a' + op)), Start: at, End: at, Skipped: c == '-'}
			if c == 'x' {
				r.Error = "timeout"
			}
			h.Requests = append(h.Requests, r)
		}
	}
	return h
}

func TestLongestPause(t *testing.T) {
	for _, tc := range []struct {
		name string
		h    history
		want time.Duration
	}{
		{"none", script("....."), 0},
		{"one operation stalls", script(".......", ".x.xxx."), 3 * round},
		{"never recovers", script("..xxxxx"), 4 * round},
		{"a restart is no pause", script(".x----."), round},
		{"slow success", history{Requests: []request{{Start: round, End: 9 * round}}}, 8 * round},
		{"overtaken", history{Requests: []request{{Start: round, End: 9 * round}, {Start: 2 * round, End: 3 * round}}}, 2 * round},
	} {
		if got := tc.h.longestPause(); got != tc.want {
			t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestWrongProbes(t *testing.T) {
	const served, failing, changing = ".........", "xxxxxxxxx", "...xxxxxx"
	for _, tc := range []struct {
		name string
		h    history
		p    probe
		want bool
	}{
		{"ready and serving", script(served), probe{Path: readyz}, false},
		{"false alarm", script(served), probe{Path: health, Error: "503"}, true},
		{"ready while one operation fails", script(served, failing), probe{Path: readyz}, true},
		{"true alarm", script(served, failing), probe{Path: readyz, Error: "503"}, false},
		{"alarm while requests wait", history{Requests: []request{{Start: 4 * round, End: 9 * round}}}, probe{Path: health, Error: "503"}, false},
		{"ready during a change", script(changing), probe{Path: readyz}, false},
		{"alarm during a change", script(changing), probe{Path: readyz, Error: "503"}, false},
		{"alarm next to a restart", script("---......"), probe{Path: readyz, Error: "503"}, false},
		{"live without a quorum", script(failing), probe{Path: livez}, false},
		{"not live without a quorum", script(failing), probe{Path: livez, Error: "503"}, true},
		{"not live while paused", script(failing), probe{Path: livez, Error: "timeout", Paused: true}, false},
	} {
		tc.p.Start, tc.p.End = 4*round, 4*round
		if got := tc.h.wrong(tc.p); got != tc.want {
			t.Errorf("%s: wrong is %v", tc.name, got)
		}
	}
}

// A probe of a stopped process may time out just as the process resumes and serves all that waits.
func TestProbeThatTimesOut(t *testing.T) {
	const timeout, resumed = 10 * round, 12 * round
	p := probe{Path: health, Start: resumed - timeout, End: resumed, Error: "timeout"}
	serving, stopped := script(strings.Repeat(".", 20)), script("xxx"+strings.Repeat(".", 17))
	for i := range stopped.Requests {
		r := &stopped.Requests[i]
		r.End = min(max(r.Start, resumed), r.Start+timeout)
	}
	if stopped.wrong(p) {
		t.Error("a probe is wrong although the requests that were sent with it timed out too")
	}
	if !serving.wrong(p) {
		t.Error("a probe that hangs while requests are served is not wrong")
	}
}
