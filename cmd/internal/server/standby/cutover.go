package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// drainMax is how long the standby may need to reach the source's revision if the fence is to be raised.
	drainMax = time.Second
	// catchUpMax is how long a cut-over waits for a standby that lags, or has not got the source's users.
	catchUpMax = 10 * time.Minute
)

// toStatus keeps the text. Unavailable means that another member may succeed.
func toStatus(err error) error {
	switch {
	case err == nil:
		return nil
	case standbypb.Refused(err) || changes.IsFinal(err) || errors.As(err, new(*changes.MemberError)):
		return status.Error(codes.FailedPrecondition, err.Error()+loginAdvice(err))
	}
	return status.Error(codes.Unavailable, err.Error())
}

// cutOver is one attempt.
type cutOver struct {
	s       *Service
	client  standbypb.Standby_CutOverServer
	start   *standbypb.CutOverRequest_Start
	proceed chan struct{}
	source  *changes.Source
	proof   *proof
	log     *zap.Logger

	// users is the source's state at the last check, and authorized the standby's under which the caller was root.
	users, authorized auth.State
	// proposed says that the promotion may take effect.
	proposed bool
	step     string
	reported time.Time
	result   *standbypb.CutOverEvent
}

// CutOver implements standbypb.StandbyServer.
func (s *Service) CutOver(client standbypb.Standby_CutOverServer) error {
	req, err := client.Recv()
	if err != nil {
		return err
	}
	if req.Start.GetAttempt() == 0 || req.Start.FenceTimeoutMs <= 0 || req.Start.FenceTimeoutMs > 24*time.Hour.Milliseconds() {
		return status.Error(codes.InvalidArgument, "a cut-over needs an attempt id, and a fence timeout of at most a day")
	}
	ctx, cancel := context.WithCancelCause(client.Context())
	defer cancel(nil)
	c := &cutOver{s: s, client: client, start: req.Start, proceed: make(chan struct{}), result: &standbypb.CutOverEvent{},
		log: s.cfg.Logger.With(zap.String("attempt", fmt.Sprintf("%x", req.Start.Attempt)))}
	go func() { // Recv ends only after the handler has returned
		for ctx.Err() == nil {
			if _, err := client.Recv(); err != nil {
				cancel(errCanceled)
				return
			}
			select {
			case c.proceed <- struct{}{}:
			case <-ctx.Done():
			}
		}
	}()
	state, err := c.run(ctx, cancel)
	if err == nil {
		err = s.convert(client.Context(), state)
	}
	if err != nil {
		return toStatus(err)
	}
	c.result.Revision, c.result.MultiGroup = state.LastRevision, s.cfg.Cluster.MultiGroup()
	return c.send(standbypb.CutOverEvent_PROMOTED)
}

const errCanceled standbypb.Refusal = "the cut-over was canceled"

// run returns the promoted state.
func (c *cutOver) run(ctx context.Context, cancel context.CancelCauseFunc) (_ *standbypb.State, err error) {
	v, err := c.s.store.confirmed(ctx)
	if err != nil {
		return nil, err
	}
	if v.state.Writable() {
		return v.state, nil
	}
	if err := cmp.Or(v.state.CheckCutOver(), c.authorize(ctx, v)); err != nil {
		return nil, err
	}
	if c.source, err = c.s.openSource(v.state); err != nil {
		return nil, err
	}
	defer c.source.Close()
	defer c.s.cfg.Cluster.Pin()()
	stream, err := c.source.FollowHead(ctx, c.s.spool())
	if refusesLogin(err) {
		return nil, fmt.Errorf("failed to reach the source: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("failed to reach the source: %w; only if it is stopped for good, promote with --force, which may lose its newest writes", err)
	}
	if c.proof = (&proof{source: c.source, replica: c.s.cfg.Replica(), engine: c.s.cfg.Engine}); c.proof.replica == nil {
		return nil, errors.Join(errors.New("this member has no replica yet"), stream.Close())
	}
	c.proof.compared.Store(int64(stream.Start()))
	tasks := task.NewGroup()
	defer func() {
		tasks.Close()
		if err := stream.Close(); err != nil {
			c.log.Warn("failed to remove the cut-over's spool", zap.Error(err))
		}
	}()
	tasks.Go(func(own context.Context) {
		if err := c.proof.compareChanges(own, stream); own.Err() == nil {
			cancel(err)
		}
	})
	tasks.Go(func(own context.Context) {
		if err := c.watchState(own); own.Err() == nil {
			cancel(err)
		}
	})
	if err := c.prepare(ctx); err != nil {
		return nil, c.explain(ctx, err)
	}
	return c.fenceAndPromote(ctx)
}

// watchState returns when the attempt can no longer succeed, so that it does not wait for a follower that has stopped.
func (c *cutOver) watchState(ctx context.Context) error {
	for {
		v, err := c.s.store.local()
		switch {
		case err != nil:
			return err
		case slices.Contains(v.state.Aborted, c.start.Attempt):
			return standbypb.ErrAborted
		case v.state.Attempt != c.start.Attempt || v.state.Forced:
			if err := v.state.CheckCutOver(); err != nil {
				return err
			}
		}
		if err := c.s.cfg.Settings.WaitSettings(ctx, v.fence+1); err != nil {
			return err
		}
	}
}

// explain names the step that failed, and the follower's problem if there is one.
func (c *cutOver) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if problem := c.s.Report().GetProblem(); problem != "" && !strings.Contains(err.Error(), problem) {
		return fmt.Errorf("%s: %w; the standby reports: %s", c.step, err, problem)
	}
	return fmt.Errorf("%s: %w", c.step, err)
}

func (c *cutOver) send(kind standbypb.CutOverEvent_Kind) error {
	event := proto.CloneOf(c.result)
	event.Kind, event.Step, c.reported = kind, c.step, time.Now()
	return c.client.Send(event)
}

// progress reports a step when it begins, and then twice a second.
func (c *cutOver) progress(step string) {
	if step != c.step || time.Since(c.reported) > 500*time.Millisecond {
		c.step = step
		_ = c.send(standbypb.CutOverEvent_PROGRESS) // if the client has gone, Recv fails too
	}
}

// ask sends an event, and waits until the client proceeds.
func (c *cutOver) ask(ctx context.Context, kind standbypb.CutOverEvent_Kind, step string) error {
	c.step = step
	if err := c.send(kind); err != nil {
		return err
	}
	select {
	case <-c.proceed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// prepare does all that does not need the fence.
func (c *cutOver) prepare(ctx context.Context) (err error) {
	if err := c.catchUp(ctx); err != nil {
		return err
	}
	c.step = "checking that the source can be fenced"
	if err := checkMayFence(ctx, c.source); err != nil {
		return err
	}
	c.result.TotalKeys = c.s.cfg.Keys()
	c.progress("comparing keys")
	if c.result.Keys, err = c.proof.compareKeys(ctx, func(keys int64) { c.result.Keys = keys; c.progress("comparing keys") }); err != nil {
		return err
	}
	c.progress("checking leases")
	if err := c.proof.checkLeases(ctx); err != nil {
		return err
	}
	if err := c.addWarnings(ctx); err != nil {
		return err
	}
	c.result.Revision, c.result.Leases = c.proof.compared.Load(), c.s.Report().GetLeases()
	if err := c.ask(ctx, standbypb.CutOverEvent_READY, "waiting for confirmation"); err != nil {
		return err
	}
	return c.catchUp(ctx)
}

func (c *cutOver) addWarnings(ctx context.Context) error {
	members, err := c.source.Members(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(members, func(m *pb.Member) bool {
		return slices.ContainsFunc(m.ClientURLs, func(u string) bool { return slices.Contains(c.s.cfg.Source.Endpoints, u) })
	}) {
		c.result.Warnings = append(c.result.Warnings, "--standby-of has none of the client URLs that the source advertises. "+
			"If it names an address that the switch changes, the cut-over will fail with the source fenced.")
	}
	if n := c.s.Report().GetLeases(); n > lookupsFenced {
		c.result.Warnings = append(c.result.Warnings, fmt.Sprintf("the source has %d leases, too many to read every TTL again behind the fence. "+
			"An id that was revoked and granted again, and got no key until just before the fence, may keep its earlier TTL.", n))
	}
	if c.s.Report().GetState().GetPhase() == standbypb.Phase_CUTOVER {
		c.result.Warnings = append(c.result.Warnings, "another cut-over is running and has fenced the source. This one would replace it.")
	}
	return nil
}

// catchUp waits until a fence would be short: the standby is close to the source, and has its users.
func (c *cutOver) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, catchUpMax, standbypb.Refusal(fmt.Sprintf("the standby has not caught up within %v", catchUpMax)))
	defer cancel()
	c.progress("checking alarms")
	if err := c.checkAlarms(ctx); err != nil {
		return err
	}
	for {
		c.progress("waiting for the standby to catch up")
		head, err := c.source.Head(ctx)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		drain, stop := context.WithTimeout(ctx, drainMax)
		if err = c.proof.await(drain, head); err == nil {
			err = c.awaitMembers(drain, head)
		}
		if stop(); err == nil {
			if err = c.checkUsers(ctx); !errors.Is(err, errUsersDiffer) {
				return err
			}
		}
		if task.Sleep(ctx, pollEvery) != nil {
			return context.Cause(ctx)
		}
	}
}

// awaitMembers waits for the other members that respond, because one that lags would refuse the switched clients.
func (c *cutOver) awaitMembers(ctx context.Context, head mvcc.Revision) error {
	return task.Poll(ctx, pollEvery, func() bool {
		reports, _ := statusCall.CallAll(ctx, c.s.cfg.Peers, c.s.cfg.Peers.LivePeers(), peercall.None{})
		maps.DeleteFunc(reports, func(_ raftid.StoreID, r *standbypb.StatusResponse) bool {
			return r.State.Complete() && r.Revision >= int64(head)
		})
		return len(reports) == 0
	})
}

// checkAlarms refuses a source that is corrupt, or fenced by another standby, and a standby that could not serve.
func (c *cutOver) checkAlarms(ctx context.Context) error {
	if err := c.s.cfg.Room(); err != nil {
		return standbypb.Refusal(err.Error())
	}
	raised, err := listAlarms(ctx, c.source)
	if err != nil {
		return err
	}
	return c.checkOwn(ctx, raised)
}

func (c *cutOver) checkOwn(ctx context.Context, raised []*pb.AlarmMember) error {
	v, err := c.s.store.confirmed(ctx)
	if err != nil {
		return err
	}
	for _, a := range raised {
		if a.Alarm == pb.AlarmType_CORRUPT && a.MemberID != v.state.Attempt && !slices.Contains(v.state.Aborted, a.MemberID) {
			return standbypb.Refusal(fmt.Sprintf("the source has a CORRUPT alarm for member %x, which this standby did not raise: it is corrupt, or fenced by another standby", a.MemberID))
		}
	}
	return nil
}

const errUsersDiffer standbypb.Refusal = "the source's users or roles have changed; run the command again"

func (c *cutOver) checkUsers(ctx context.Context) error {
	state, err := c.source.AuthState(ctx)
	if err != nil {
		return err
	}
	v, err := c.s.store.confirmed(ctx)
	if err != nil {
		return err
	}
	if c.users = state; state != auth.StateOf(v.settings) {
		return errUsersDiffer
	}
	return c.authorize(ctx, v)
}

// authorize checks the caller once for each state of the users, because its token may expire during a long cut-over.
func (c *cutOver) authorize(ctx context.Context, v view) error {
	if users := auth.StateOf(v.settings); users != c.authorized {
		if err := c.s.cfg.CheckRoot(ctx); err != nil {
			return standbypb.Refusal(fmt.Sprintf("%v: %v", errUsersDiffer, err))
		}
		c.authorized = users
	}
	return nil
}

// fenceAndPromote leaves the source fenced only after a promotion, or if it cannot learn whether there was one.
func (c *cutOver) fenceAndPromote(ctx context.Context) (*standbypb.State, error) {
	timeout := time.Duration(c.start.FenceTimeoutMs) * time.Millisecond
	fenced, cancel := context.WithTimeoutCause(ctx, timeout, standbypb.Refusal(fmt.Sprintf("the fence timeout of %v has passed", timeout)))
	defer cancel()
	state, err := c.promote(fenced)
	if err == nil {
		c.log.Warn("promoted the standby", zap.Int64("revision", state.LastRevision), zap.Int64("fenced-ms", c.result.FencedMs))
		return state, nil
	}
	err = c.explain(fenced, err)
	c.log.Warn("cut-over failed; aborting it", zap.Error(err))
	ctx = context.WithoutCancel(ctx)
	if v, localErr := c.s.store.local(); !c.proposed && localErr == nil && !v.state.Forced { // this needs no quorum (H5)
		if err := setFence(ctx, c.source, c.start.Attempt, false); err != nil {
			c.log.Warn("failed to disarm the source's alarm", zap.Error(err))
		} else {
			_ = c.send(standbypb.CutOverEvent_RELEASED) // the client may have gone
		}
	}
	resp, abortErr := c.s.abort(ctx, &standbypb.AbortRequest{Attempt: c.start.Attempt})
	switch {
	case abortErr != nil:
		return nil, fmt.Errorf("%w; the abort failed too: %w", err, abortErr)
	case resp.State.Writable() && resp.State.Attempt == c.start.Attempt: // only the response to the promotion was lost
		return resp.State, nil
	}
	return nil, err
}

func (c *cutOver) promote(ctx context.Context) (*standbypb.State, error) {
	attempt := c.start.Attempt
	c.progress("fencing the source")
	if _, err := c.s.store.edit(ctx, func(s *standbypb.State) error { return s.Begin(attempt, c.start.FenceTimeoutMs) }); err != nil {
		return nil, err
	}
	c.log.Warn("fencing the standby's source with a CORRUPT alarm")
	began := time.Now()
	if err := setFence(ctx, c.source, attempt, true); err != nil {
		return nil, err
	}
	last, err := c.drain(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := c.s.store.edit(ctx, func(s *standbypb.State) error { return s.BeginSwitch(attempt) }); err != nil {
		return nil, err
	}
	if err := c.ask(ctx, standbypb.CutOverEvent_FENCED, "switching the clients"); err != nil {
		return nil, err
	}
	c.progress("checking the fence")
	if err := c.checkFence(ctx, last); err != nil {
		return nil, err
	}
	c.progress("promoting")
	state, err := c.s.store.update(ctx, func(v view) ([]pdpb.Setting, error) {
		c.proposed = true
		if v.state.Phase == standbypb.Phase_CUTOVER && v.revision != last {
			return nil, differs("it is at revision %d, not %d", v.revision, last)
		}
		return nil, v.state.Promote(attempt, int64(last), c.start.SingleGroup || c.s.cfg.SingleGroup)
	})
	c.result.FencedMs = time.Since(began).Milliseconds()
	return state, err
}

// drain returns the fenced source's revision, once the standby is equal to it.
func (c *cutOver) drain(ctx context.Context) (last mvcc.Revision, err error) {
	c.progress("comparing the last changes")
	if last, err = c.source.Head(ctx); err != nil {
		return 0, err
	}
	if err := c.proof.await(ctx, last); err != nil {
		return 0, err
	}
	c.progress("comparing leases")
	leases, err := c.proof.awaitLeases(ctx)
	if err != nil {
		return 0, err
	}
	c.result.Revision, c.result.Leases = int64(last), int64(leases)
	c.progress("comparing users and the compaction revision")
	floor, err := c.source.Compaction(ctx, c.s.cfg.Cluster.Mark().Floor)
	if err == nil {
		err = c.s.compact(ctx, floor)
	}
	if err != nil {
		return 0, err
	}
	return last, c.checkFence(ctx, last)
}

// checkFence confirms that the source has not changed. The alarm does not stop changes of users, nor its own removal.
func (c *cutOver) checkFence(ctx context.Context, last mvcc.Revision) error {
	raised, err := listAlarms(ctx, c.source)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(raised, func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT && a.MemberID == c.start.Attempt }) {
		return standbypb.Refusal("the fence's alarm was disarmed on the source")
	}
	if err := c.checkOwn(ctx, raised); err != nil { // of two standbys that raise their alarms at once, one sees both
		return err
	}
	if refused, err := refusesWrites(ctx, c.source); err != nil {
		return err
	} else if !refused {
		return standbypb.Refusal("the source accepts writes despite the fence's alarm")
	}
	head, err := c.source.Head(ctx)
	if err != nil {
		return err
	}
	if head != last {
		return standbypb.Refusal(fmt.Sprintf("the source went from revision %d to %d despite the fence", last, head))
	}
	before := c.users
	if err := c.checkUsers(ctx); err != nil || c.users == before {
		return err
	}
	return errUsersDiffer // also if the follower has already copied the change
}
