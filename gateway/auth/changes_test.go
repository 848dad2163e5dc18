package auth_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
)

// request is a change and its sender.
type request struct {
	ctx context.Context
	do  func(etcdauth.AuthStore) error
}

// together sends requests in order while an earlier change is being committed, calls meanwhile, and returns their errors.
func together(t *testing.T, s *auth.Store, node *authtest.Node, admin context.Context, meanwhile func(), requests ...request) []error {
	proceed := make(chan struct{})
	node.BeforeChange = func() { <-proceed }
	var wg sync.WaitGroup
	wg.Go(func() {
		if _, err := s.Change(admin, addRole("earlier")); err != nil {
			t.Error(err)
		}
	})
	errs := make([]error, len(requests))
	for i, r := range requests {
		synctest.Wait()
		wg.Go(func() { _, errs[i] = s.Change(r.ctx, r.do) })
	}
	synctest.Wait()
	meanwhile()
	synctest.Wait()
	close(proceed)
	wg.Wait()
	return errs
}

func TestConcurrentChangesShareAFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stores, known := nodes(t, 1)
		s, ctx := stores[0], t.Context()
		abandoned, cancel := context.WithCancel(ctx)
		partial := func(as etcdauth.AuthStore) error { return errors.Join(addRole("partial")(as), etcdauth.ErrRoleEmpty) }
		errs := together(t, s, known[0], ctx, cancel,
			request{ctx, addRole("a")}, request{ctx, addRole("a")}, request{ctx, partial}, request{abandoned, addRole("abandoned")},
			request{ctx, addUser("u", "pw")}, request{ctx, grant("u", "a")})
		for i, want := range []error{nil, etcdauth.ErrRoleAlreadyExist, etcdauth.ErrRoleEmpty, context.Canceled, nil, nil} {
			if !errors.Is(errs[i], want) {
				t.Errorf("change %d: got %v, want %v", i, errs[i], want)
			}
		}
		// The revision begins at 1, and counts each of the four changes.
		if fence, _ := known[0].Settings(); fence != 2 || s.Revision() != 5 {
			t.Errorf("fence %d and revision %d, want 2 and 5", fence, s.Revision())
		}
	})
}

func TestQueuedChangeIsAuthorizedAfterEarlierOnes(t *testing.T) {
	for name, c := range map[string]struct {
		earlier func(etcdauth.AuthStore) error
		want    error
	}{
		"revoked role": {func(as etcdauth.AuthStore) error {
			_, err := as.UserRevokeRole(&pb.AuthUserRevokeRoleRequest{Name: "u", Role: "root"})
			return err
		}, etcdauth.ErrPermissionDenied},
		"new password": {func(as etcdauth.AuthStore) error {
			_, err := as.UserChangePassword(&pb.AuthUserChangePasswordRequest{Name: "u", Password: "other"})
			return err
		}, etcdauth.ErrInvalidAuthToken},
	} {
		synctest.Test(t, func(t *testing.T) {
			stores, known := nodes(t, 1)
			s := stores[0]
			enable(t, s)
			root, u := login(t, s, "root", "pw"), login(t, s, "u", "pw")
			change(t, root, s, grant("u", "root"))
			errs := together(t, s, known[0], root, func() {}, request{root, c.earlier}, request{u, addRole("late")})
			if errs[0] != nil || !errors.Is(errs[1], c.want) {
				t.Errorf("%s: got %v", name, errs)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		stores, known := nodes(t, 1)
		s, ctx := stores[0], t.Context()
		errs := together(t, s, known[0], ctx, func() {},
			request{ctx, addUser("root", "pw")}, request{ctx, grant("root", "root")}, request{ctx, etcdauth.AuthStore.AuthEnable}, request{ctx, addRole("late")})
		if err := errors.Join(errs[:3]...); err != nil || !errors.Is(errs[3], etcdauth.ErrUserEmpty) {
			t.Errorf("enabled authentication: got %v", errs)
		}
	})
}

func TestLongQueueIsCommittedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stores, known := nodes(t, 1)
		ctx := t.Context()
		requests := []request{{ctx, addUser("u", "pw")}}
		for i := range 150 {
			requests = append(requests, request{ctx, addRole(fmt.Sprint(i))}, request{ctx, grant("u", fmt.Sprint(i))})
		}
		if err := errors.Join(together(t, stores[0], known[0], ctx, func() {}, requests...)...); err != nil {
			t.Error(err)
		}
	})
}

// oneHold is a request that has been restarted, and finishes when released is closed.
type oneHold struct {
	released chan struct{}
	taken    *atomic.Int64
}

func (h oneHold) Hold() func() {
	h.taken.Add(1)
	return func() { h.taken.Add(-1) }
}

func (h oneHold) Await(ctx context.Context) error {
	select {
	case <-h.released:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestChangesWaitForHoldsAndAlarmsDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		others, known := nodes(t, 1)
		node := &authtest.Node{Group: known[0].Group, Revision: known[0].Revision}
		hold := oneHold{make(chan struct{}), new(atomic.Int64)}
		s, err := auth.New(auth.Config{Settings: node, Logger: zap.NewNop(), Token: "simple", Holds: hold})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		done := make(chan error, 1)
		go func() {
			_, err := s.Change(t.Context(), addRole("r"))
			done <- err
		}()
		synctest.Wait()
		if _, _, err := s.SetAlarm(t.Context(), &pb.AlarmMember{Alarm: pb.AlarmType_NOSPACE}, true); err != nil || len(done) > 0 {
			t.Fatalf("alarm: %v; %d changes passed the hold", err, len(done))
		}

		// Another member wins for as long as this one does not hold it back.
		overtaken := 0
		node.BeforeChange = func() {
			if hold.taken.Load() == 0 && overtaken < 10 {
				overtaken++
				change(t, t.Context(), others[0], addRole(fmt.Sprint(overtaken)))
			}
		}
		close(hold.released)
		if err := <-done; err != nil || overtaken != 1 || hold.taken.Load() != 0 {
			t.Errorf("got %v after %d overtakings, with %d holds left", err, overtaken, hold.taken.Load())
		}
	})
}
