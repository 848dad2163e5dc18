package promote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/standbypb"
)

// cluster is a scripted standby. It records calls, questions and the operator's commands in one file, in their order.
type cluster struct {
	t    *testing.T
	file string
	// streams has the words of each CutOver call: kinds of events, a gRPC code that ends it, "hang" or "interrupt".
	streams   []string
	interrupt func()
	// abort gives the response to an abort of the attempt; nil fails it.
	abort func(attempt uint64) *standbypb.AbortResponse
	// forced says that the cluster was promoted by force before, and forceErr fails the promotion itself.
	forced   bool
	forceErr error

	standbypb.StandbyClient
}

func (c *cluster) record(word string) {
	f, err := os.OpenFile(c.file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = fmt.Fprintln(f, word)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		c.t.Error(err)
	}
}

func (c *cluster) expect(err error, wantErr, history string) {
	c.t.Helper()
	if (err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(err), wantErr) {
		c.t.Errorf("error %v, want %q", err, wantErr)
	}
	data, err := os.ReadFile(c.file)
	if got := strings.Join(strings.Fields(string(data)), " "); got != history || err != nil {
		c.t.Errorf("history %q, want %q; %v", got, history, err)
	}
}

func (c *cluster) promotion(t *testing.T) *Promotion {
	c.t, c.file = t, filepath.Join(t.TempDir(), "history")
	call := func(ctx context.Context, call Call) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return call(ctx, c)
	}
	return &Promotion{
		Yes: true, SwitchCommand: fmt.Sprintf("echo switch >>'%s'", c.file), SwitchBack: fmt.Sprintf("echo back >>'%s'", c.file),
		Endpoints: []string{"n1", "n2"}, CallAny: call, CallAt: func(ctx context.Context, i int, f Call) error {
			c.record(fmt.Sprint("n", i+1))
			return call(ctx, f)
		},
		WithHint: func(err error) string { return status.Convert(err).Message() }, Log: io.Discard,
		ReadsYes:     func(context.Context) bool { c.record("question"); return false },
		ShowProgress: func(io.Writer, string) (func(int64, int64), func()) { return func(int64, int64) {}, func() {} },
	}
}

func (c *cluster) Abort(_ context.Context, req *standbypb.AbortRequest, _ ...grpc.CallOption) (*standbypb.AbortResponse, error) {
	c.record(map[bool]string{false: "abort", true: "switched-back"}[req.SwitchedBack])
	if c.abort == nil {
		return nil, errors.New("no quorum")
	}
	return c.abort(req.Attempt), nil
}

func (c *cluster) Force(_ context.Context, req *standbypb.ForceRequest, _ ...grpc.CallOption) (*standbypb.ForceResponse, error) {
	resp := &standbypb.ForceResponse{Before: &standbypb.StatusResponse{State: &standbypb.State{Forced: c.forced}}}
	if req.DryRun {
		c.record("plan")
		return resp, nil
	}
	c.record("force")
	return resp, c.forceErr
}

func (c *cluster) CutOver(ctx context.Context, _ ...grpc.CallOption) (standbypb.Standby_CutOverClient, error) {
	s := &stream{c: c, ctx: ctx, words: strings.Fields(c.streams[0]), proceed: make(chan struct{}, 2)}
	c.streams = c.streams[1:]
	return s, nil
}

type stream struct {
	grpc.ClientStream
	c       *cluster
	ctx     context.Context
	words   []string
	proceed chan struct{}
	waits   bool // for the client to proceed
}

func (s *stream) Send(req *standbypb.CutOverRequest) error {
	if req.Start == nil {
		s.c.record("proceed")
		s.proceed <- struct{}{}
	}
	return nil
}

func (s *stream) Recv() (*standbypb.CutOverEvent, error) {
	if s.waits {
		select {
		case <-s.proceed:
		case <-s.ctx.Done():
			return nil, s.ctx.Err()
		}
	}
	word := "hang"
	if len(s.words) > 0 {
		word, s.words = s.words[0], s.words[1:]
	}
	s.waits = word == "READY" || word == "FENCED"
	if kind, ok := standbypb.CutOverEvent_Kind_value[word]; ok {
		return &standbypb.CutOverEvent{Kind: standbypb.CutOverEvent_Kind(kind)}, nil
	}
	for code := range codes.Unauthenticated {
		if code.String() == word {
			return nil, status.Error(code, word)
		}
	}
	if word == "interrupt" {
		s.c.interrupt()
	}
	<-s.ctx.Done()
	return nil, s.ctx.Err()
}

func aborted(uint64) *standbypb.AbortResponse {
	return &standbypb.AbortResponse{State: &standbypb.State{Phase: standbypb.Phase_FOLLOWING}}
}

func TestRun(t *testing.T) {
	promotedBy := func(other uint64) func(uint64) *standbypb.AbortResponse {
		return func(attempt uint64) *standbypb.AbortResponse {
			return &standbypb.AbortResponse{State: &standbypb.State{Phase: standbypb.Phase_PROMOTED, Attempt: attempt ^ other}}
		}
	}
	stillFenced := func(uint64) *standbypb.AbortResponse {
		return &standbypb.AbortResponse{State: &standbypb.State{}, DisarmError: "timeout"}
	}
	const decided = "n1 proceed switch proceed"
	for name, tc := range map[string]struct {
		streams      string
		abort        func(uint64) *standbypb.AbortResponse
		change       func(*Promotion)
		history, err string
	}{
		"promoted":      {streams: "PROGRESS READY FENCED PROMOTED", history: decided},
		"dry run":       {streams: "READY", change: func(p *Promotion) { p.DryRun = true }, history: "n1"},
		"not confirmed": {streams: "READY", change: func(p *Promotion) { p.Yes = false }, history: "n1 question", err: "not confirmed"},

		"the next endpoint before the fence": {streams: "Unavailable, READY FENCED PROMOTED", history: "n1 n2 proceed switch proceed"},
		"but not after a refusal":            {streams: "FailedPrecondition", history: "n1", err: "n1: FailedPrecondition"},
		"nor after the fence":                {streams: "READY Unavailable", abort: aborted, history: "n1 proceed abort", err: "accepts writes again"},
		"no standby":                         {streams: "Unimplemented", history: "n1", err: "n1 is not a standby"},

		"aborted after the switch": {streams: "READY FENCED Aborted", abort: aborted, history: decided + " abort back switched-back", err: "accepts writes again"},
		"interrupted":              {streams: "READY FENCED interrupt", abort: aborted, history: decided + " abort back switched-back", err: "accepts writes again"},
		"the alarm remains":        {streams: "READY FENCED Aborted", abort: stillFenced, history: decided + " abort back switched-back", err: "may still be fenced"},
		"no command to switch back": {streams: "READY FENCED Aborted", abort: aborted, change: func(p *Promotion) { p.SwitchBack = "" },
			history: decided + " abort", err: "switch any clients that use the standby back"},
		"the switch back fails": {streams: "READY FENCED Aborted", abort: aborted, change: func(p *Promotion) { p.SwitchBack = "false" },
			history: decided + " abort", err: "switch the clients back by hand"},

		// Clients must never go back to the source if the standby is, or may be, promoted.
		"promoted after all":  {streams: "READY FENCED Unavailable, Unavailable, PROMOTED", abort: promotedBy(0), history: decided + " abort n1 n2"},
		"promoted by another": {streams: "READY FENCED Aborted", abort: promotedBy(1), history: decided + " abort", err: "another command"},
		"unknown outcome":     {streams: "READY FENCED Unavailable", history: decided + " abort", err: "the outcome is unknown"},
		"unrecorded, but released": {streams: "READY FENCED RELEASED Aborted", history: decided + " abort back",
			err: "the source accepts writes again, but the standby has not recorded"},
		"unrecorded, but never decided": {streams: "READY FENCED", change: func(p *Promotion) { p.SwitchCommand += "; false" },
			history: "n1 proceed switch abort back", err: "nothing was promoted"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c := &cluster{streams: strings.Split(tc.streams, ","), abort: tc.abort, interrupt: cancel}
			p := c.promotion(t)
			if tc.change != nil {
				tc.change(p)
			}
			last, proceeded, err := p.Run(ctx)
			c.expect(err, tc.err, tc.history)
			if proceeded != strings.Contains(tc.history, "proceed") || err == nil && (last.Kind == standbypb.CutOverEvent_PROMOTED) == p.DryRun {
				t.Errorf("ended with %v, proceeded %t", last, proceeded)
			}
		})
	}
}

func TestHungMemberDoesNotKeepTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := &cluster{streams: []string{"READY hang"}, abort: aborted}, time.Now()
		_, _, err := c.promotion(t).Run(t.Context())
		if c.expect(err, "stopped responding", "n1 proceed abort"); time.Since(began) != fenceTimeout+CallTimeout {
			t.Errorf("gave up after %v", time.Since(began))
		}
	})
}

func TestForce(t *testing.T) {
	for name, tc := range map[string]struct {
		cluster      cluster
		ask, dryRun  bool
		history, err string
	}{
		"switches last": {history: "plan loss force switch"},
		"dry run":       {dryRun: true, ask: true, history: "plan loss"},
		"not confirmed": {ask: true, history: "plan loss question", err: "not confirmed"},
		"repeated":      {cluster: cluster{forced: true}, ask: true, history: "plan force leases switch"},
		"no response":   {cluster: cluster{forceErr: io.EOF}, history: "plan loss force", err: "may have begun"},
	} {
		t.Run(name, func(t *testing.T) {
			c := &tc.cluster
			p := c.promotion(t)
			p.Yes, p.DryRun = !tc.ask, tc.dryRun
			_, _, err := p.Force(t.Context(), func(*standbypb.ForceResponse) { c.record("loss") }, func(*standbypb.ForceResponse) { c.record("leases") })
			c.expect(err, tc.err, tc.history)
		})
	}
}
