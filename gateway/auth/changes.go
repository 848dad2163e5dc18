package auth

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// Holds lets the requests that a change of the settings has restarted finish before the next change (F7).
type Holds interface {
	// Hold delays the changes on all members until release is called. Neither blocks.
	Hold() (release func())
	// Await returns once the holds that exist now, on any member, have been released.
	Await(ctx context.Context) error
}

const (
	// queuedChangesMax is etcd's limit on proposals that wait to be applied. More are refused.
	queuedChangesMax = 5000
	// A batch takes no further change once it has batchChangesMax of them, which bounds the time to evaluate it again,
	// or batchBytesMax, which keeps its entry in PD's log near the size of the largest request.
	batchChangesMax = 128
	batchBytesMax   = 256 << 10
)

// change is one request to change the settings.
type change struct {
	ctx context.Context
	// asRoot says that only root may make it.
	asRoot bool
	// apply is called again if another member was faster.
	apply func(*records) error

	// applying is held during apply, which must not run once the caller has returned.
	applying sync.Mutex
	done     chan struct{} // closed when result is final
	result   changeResult
}

type changeResult struct {
	// changed is also set with an error that came after the commit.
	changed []pdpb.Setting
	rev     mvcc.Revision
	err     error
}

// changeQueue holds the changes of one member. A goroutine commits them in batches while there are any.
type changeQueue struct {
	ctx    context.Context // ends with the Store
	cancel context.CancelFunc

	mu      sync.Mutex
	waiting []*change
	active  bool           // the goroutine runs
	running sync.WaitGroup // grows under mu
}

func (q *changeQueue) close() {
	q.mu.Lock()
	q.cancel()
	q.mu.Unlock()
	q.running.Wait()
}

// next returns the first changes whose callers still wait. If there are none, the goroutine must end.
func (q *changeQueue) next() []*change {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.dropEndedLocked()
	q.active = len(q.waiting) > 0
	return slices.Clone(q.waiting[:min(len(q.waiting), batchChangesMax)])
}

func (q *changeQueue) dropEndedLocked() {
	q.waiting = slices.DeleteFunc(q.waiting, func(c *change) bool {
		select {
		case <-c.done:
			return true
		default:
			return c.ctx.Err() != nil
		}
	})
}

// Change changes users and roles, as root, by what it does to the auth store it is given. It may be called again, when
// somebody else was faster, and on another goroutine, but not after Change has returned.
func (s *Store) Change(ctx context.Context, do func(etcdauth.AuthStore) error) (mvcc.Revision, error) {
	return s.changeAsRoot(ctx, func(e editor) error { return do(e) })
}

func (s *Store) changeAsRoot(ctx context.Context, do func(editor) error) (mvcc.Revision, error) {
	// Other users must not fill the queue. A refusal counts only under confirmed settings.
	admin := func(v *View, info *etcdauth.AuthInfo) error { return v.IsAdminPermitted(info) }
	if _, err := s.Check(ctx, 0, admin); err != nil {
		if _, err := s.Read(ctx, admin); err != nil {
			return 0, err
		}
	}
	result := s.submit(&change{ctx: ctx, asRoot: true, apply: func(r *records) error {
		e := editor{over(r, nil, s.cfg.BcryptCost), r, r.approvals()}
		began := e.Revision()
		if err := do(e); err != nil {
			return err
		}
		e.saveApprovals(began)
		return nil
	}})
	if len(result.changed) > 0 {
		names := make([]string, len(result.changed))
		for i := range names {
			names[i] = result.changed[i].Name
		}
		s.cfg.Logger.Info("changed users or roles", zap.Strings("settings", names), zap.String("remote", ClientAddress(ctx)))
	}
	return result.rev, result.err
}

// submit queues a change and waits for it.
func (s *Store) submit(c *change) changeResult {
	c.done = make(chan struct{})
	if err := s.enqueue(c); err != nil {
		return changeResult{err: err}
	}
	select {
	case <-c.done:
		return c.result
	case <-c.ctx.Done():
		c.applying.Lock()
		defer c.applying.Unlock()
		return changeResult{err: c.ctx.Err()}
	}
}

func (s *Store) enqueue(c *change) error {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == queuedChangesMax {
		q.dropEndedLocked()
	}
	switch {
	case q.ctx.Err() != nil:
		return rpctypes.ErrGRPCStopped
	case len(q.waiting) == queuedChangesMax:
		return rpctypes.ErrTooManyRequests
	}
	q.waiting = append(q.waiting, c)
	if !q.active {
		q.active = true
		q.running.Go(s.commitQueued)
	}
	return nil
}

func (s *Store) commitQueued() {
	q := &s.queue
	for len(q.next()) > 0 {
		err := s.cfg.Holds.Await(q.ctx)
		batch := q.next() // with those that arrived meanwhile
		if len(batch) == 0 {
			return
		}
		if err == nil {
			ctx, cancel := whileAwaited(q.ctx, batch)
			batch, err = s.commit(ctx, batch)
			cancel()
		}
		for _, c := range batch {
			if err != nil {
				c.result.err = err
			}
			close(c.done)
		}
	}
}

// whileAwaited returns a context that also ends when all callers of a batch have left.
func whileAwaited(ctx context.Context, batch []*change) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	var left atomic.Int64
	unlink := make([]func() bool, len(batch))
	for i, c := range batch {
		unlink[i] = context.AfterFunc(c.ctx, func() {
			if left.Add(1) == int64(len(unlink)) {
				cancel()
			}
		})
	}
	return ctx, func() {
		for _, stop := range unlink {
			stop()
		}
		cancel()
	}
}

// commit executes the first of some changes under one raise of the fence (F4), and returns them with their results. An
// error is that of them all, since each was evaluated on top of the earlier ones.
func (s *Store) commit(ctx context.Context, changes []*change) ([]*change, error) {
	for held := false; ; {
		v, rev, err := s.newest(ctx)
		if err != nil {
			return clearResults(changes), err
		}
		batch, settings := s.evaluate(v, changes)
		if len(settings) > 0 {
			rev, err = s.cfg.Settings.ChangeSettings(ctx, v.fence+1, settings)
		}
		if errors.Is(err, ErrOvertaken) {
			if !held { // a member that is closer to PD could otherwise win every time
				held = true
				defer s.cfg.Holds.Hold()()
			}
			continue
		}
		if err != nil {
			return clearResults(batch), err
		}
		for _, c := range batch {
			c.result.rev = rev
		}
		if len(settings) > 0 {
			// This node at least is to know it when it says so: it serves some requests from what it knows.
			_, err = s.at(ctx, v.fence+1)
		}
		return batch, err
	}
}

func clearResults(changes []*change) []*change {
	for _, c := range changes {
		c.result = changeResult{}
	}
	return changes
}

// evaluate applies changes in order to a copy of a view's records. It returns those that fit into a batch, and the
// settings that they change.
func (s *Store) evaluate(v *View, changes []*change) (batch []*change, settings []pdpb.Setting) {
	state, size := v.records, 0
	for _, c := range changes {
		var user string
		var err error
		if c.asRoot {
			user, err = s.admin(c.ctx, v)
		}
		// Only a view can authorize, so a change waits for the next one if an earlier change may affect its sender.
		if size >= batchBytesMax || c.asRoot && !(sameSetting(v.records, state, enabledName) && sameSetting(v.records, state, userPrefix+user)) {
			break
		}
		batch = append(batch, c)
		edit := state.edit()
		if err == nil {
			err = c.applyTo(edit)
		}
		if err == nil {
			err = edit.checkSize()
		}
		c.result = changeResult{err: err}
		if err != nil {
			continue
		}
		state = edit
		c.result.changed = edit.changes()
		for _, setting := range c.result.changed {
			size += len(setting.Name) + len(setting.Value)
		}
	}
	all := records{values: state.values, before: v.records.values}
	return batch, all.changes()
}

func sameSetting(a, b *records, name string) bool { return bytes.Equal(a.values[name], b.values[name]) }

// admin returns the sender of a request, and an error unless it may change users and roles.
func (s *Store) admin(ctx context.Context, v *View) (user string, err error) {
	info, err := s.sender(ctx, v)
	if err != nil {
		return "", err
	}
	return info.Username, v.IsAdminPermitted(info)
}

func (c *change) applyTo(r *records) error {
	c.applying.Lock()
	defer c.applying.Unlock()
	if err := c.ctx.Err(); err != nil {
		return err
	}
	return c.apply(r)
}

// noHolds is the Holds of a Store without requests to protect.
type noHolds struct{}

func (noHolds) Hold() func()                { return func() {} }
func (noHolds) Await(context.Context) error { return nil }
