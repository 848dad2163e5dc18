// Package auth knows the users of the store, what they may do, who sends a request, and which alarms are raised.
//
// What a request may do, and how users and roles change, is decided by etcd's own auth store. Its state lies in the
// placement group as settings under the fence (F1): a change is evaluated here, on the newest state, and takes
// effect if nobody was faster, in a cut that voids whatever was permitted before and is ordered after. So an
// acknowledged revocation holds at once on every node, also where a gateway has not heard of it (F5).
//
// A Store never changes a state: it makes a view of each that the node learns, and a request is checked against one
// view as a whole. Simple tokens are shared between members outside that state (see sharing.go).
// All methods may be called from any goroutine.
package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// Settings is what the package needs of the placement group.
type Settings interface {
	// Settings returns what this node knows, from memory, and the fence since which it is so.
	Settings() (pdpb.Fence, []pdpb.Setting)
	// WaitSettings returns when Settings is of a fence or of a later one.
	WaitSettings(ctx context.Context, fence pdpb.Fence) error
	// ChangeSettings changes settings and raises the fence to fence, or returns ErrOvertaken. The revision is that of
	// the store at this point.
	ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error)
	// ReadPoint returns a confirmed position of the whole store.
	ReadPoint(ctx context.Context) (pdpb.ReadPoint, error)
	// Changed returns a channel that is closed when Settings may have changed.
	Changed() <-chan struct{}
	// Mark returns the newest position of the whole store that this node knows. Settings may be older.
	Mark() pdpb.Mark
	// WaitRevision returns when Mark has reached a revision.
	WaitRevision(ctx context.Context, rev mvcc.Revision) error
}

// ErrOvertaken says that somebody else has raised the fence first.
var ErrOvertaken = errors.New("auth: settings have changed")

// Config makes a Store.
type Config struct {
	Settings Settings
	Logger   *zap.Logger
	// Owner asks another member whose a token is, as of a fence at least. An empty name means that it does not know the
	// token. Nil: there are no other members.
	Owner func(ctx context.Context, member uint64, token string, fence pdpb.Fence) (user string, err error)
	// Peers returns the other members that are reachable. Announce calls Learn on one of them. Both may be nil.
	Peers    func() []uint64
	Announce func(ctx context.Context, member uint64, token string, fence pdpb.Fence) error
	// Token is etcd's --auth-token, TokenTTL for how long a token lasts that is not used.
	Token    string
	TokenTTL time.Duration
	// BcryptCost is that of new passwords.
	BcryptCost int
	// ClientCert says that the common name of a client's certificate is a user's name.
	ClientCert bool
	// ConfirmTimeout bounds a login's wait for a quorum. Default 7 s.
	ConfirmTimeout time.Duration
	// Holds paces the changes. Optional.
	Holds Holds
}

// Store answers for users and roles.
type Store struct {
	cfg      Config
	tokens   etcdauth.TokenProvider
	view     atomic.Pointer[View]
	mu       sync.Mutex // who makes views, and gives out tokens that are valid in the present one
	adopting sync.Mutex // one token of another member at a time
	recent   recentTokens
	queue    changeQueue
	// The doctor and the status page have turns of their own, so that they work during a flood of logins.
	logins, diagnostics *hashing
	// covered is a revision before which nothing changed that view lacks.
	covered   atomic.Int64
	following sync.WaitGroup
}

// View is the state under one fence. It does not change.
type View struct {
	etcdauth.AuthStore
	fence   pdpb.Fence
	on      bool // IsAuthEnabled, without its lock
	records *records
	alarms  []*pb.AlarmMember
	roles   map[string]Roles // by user
	// tokensSince has, for each user, the fence of the first view since which no change has ended the user's tokens.
	tokensSince map[string]pdpb.Fence
	// usersSince has, for each user, the fence of the first view since which the user has existed.
	usersSince map[string]pdpb.Fence
	replaced   chan struct{}
}

// New returns a store. Close must be called in the end.
func New(cfg Config) (*Store, error) {
	s := &Store{cfg: cfg, logins: newHashing(max(runtime.GOMAXPROCS(0)/2, 1)), diagnostics: newHashing(1)}
	s.recent = recentTokens{ttl: cmp.Or(cfg.TokenTTL, tokenTTLDefault), used: map[string]time.Time{}}
	now := make(chan struct{})
	close(now)
	// etcd gives a token an index of its log, through which a member must have applied it before it looks.
	applied := func(uint64) <-chan struct{} { return now }
	var err error
	if s.tokens, err = etcdauth.NewTokenProvider(zap.NewNop(), cfg.Token, applied, cfg.TokenTTL); err != nil {
		return nil, fmt.Errorf("--auth-token: %w", err)
	}
	if cfg.Holds == nil {
		s.cfg.Holds = noHolds{}
	}
	s.queue.ctx, s.queue.cancel = context.WithCancel(context.Background())
	s.current()
	s.following.Go(func() { s.follow(s.queue.ctx) })
	return s, nil
}

// Close ends the queued changes, and what keeps the time of tokens.
func (s *Store) Close() error {
	s.queue.close()
	s.following.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view.Load().Close()
}

// current returns the view of what the node knows.
func (s *Store) current() *View {
	fence, _ := s.cfg.Settings.Settings()
	if v := s.view.Load(); v != nil && v.fence >= fence {
		return v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fence, settings := s.cfg.Settings.Settings()
	old := s.view.Load()
	if old != nil && old.fence >= fence {
		return old
	}
	r := newRecords(settings)
	var kept map[string]pdpb.Fence
	if old != nil {
		kept = s.forget(old, r)
		s.logins.dropDeleted(r)
		s.diagnostics.dropDeleted(r)
	}
	v := &View{AuthStore: over(r, s.tokens, s.cfg.BcryptCost), fence: fence, on: r.UnsafeReadAuthEnabled(), records: r, alarms: r.alarms(s.cfg.Logger)}
	v.roles = r.rolesByUser()
	v.tokensSince = tokensSince(v, kept)
	v.usersSince, v.replaced = usersSince(v, old), make(chan struct{})
	s.view.Store(v)
	if old != nil {
		close(old.replaced)
	}
	return v
}

// at returns a view under a fence at least.
func (s *Store) at(ctx context.Context, least pdpb.Fence) (*View, error) {
	v := s.current()
	for v.fence < least {
		if err := s.cfg.Settings.WaitSettings(ctx, least); err != nil {
			return nil, err
		}
		v = s.current()
	}
	return v, nil
}

// newest returns a view of everything that was acknowledged before the call, and the revision of the store.
func (s *Store) newest(ctx context.Context) (*View, mvcc.Revision, error) {
	p, err := s.cfg.Settings.ReadPoint(ctx)
	if err != nil {
		return nil, 0, err
	}
	v, err := s.at(ctx, p.Fence)
	return v, p.Rev, err
}

// Sync returns once Check sees every change that was acknowledged before the call. It needs a quorum.
func (s *Store) Sync(ctx context.Context) error {
	_, _, err := s.newest(ctx)
	return err
}

// ConfirmedFence returns the fence that is in force. It needs a quorum.
func (s *Store) ConfirmedFence(ctx context.Context) (pdpb.Fence, error) {
	p, err := s.cfg.Settings.ReadPoint(ctx)
	return p.Fence, err
}

// Check decides whether a request may be executed: by check, which is told who sends it; nobody is an Info without a
// name. While authentication is off and there is no alarm everybody may do everything, and check is not called. It
// returns the fence under which that is so, which is no lower than least.
func (s *Store) Check(ctx context.Context, least pdpb.Fence, check func(*View, *etcdauth.AuthInfo) error) (pdpb.Fence, error) {
	v, err := s.at(ctx, least)
	if err != nil {
		return 0, err
	}
	if !v.on && len(v.alarms) == 0 {
		return v.fence, nil
	}
	info, err := s.sender(ctx, v)
	if err != nil {
		return 0, err
	}
	return v.fence, check(v, info)
}

// Revision counts the changes of users and roles that this node knows, as etcd does.
func (s *Store) Revision() uint64 { return s.current().Revision() }

// Enabled reports whether authentication is on in this node's copy of the settings, and the fence of that copy.
func (s *Store) Enabled() (bool, pdpb.Fence) {
	v := s.current()
	return v.on, v.fence
}

// BcryptCost is that of new passwords.
func (s *Store) BcryptCost() int { return s.view.Load().BcryptCost() }

// sender returns who sends a request, by its token or its certificate.
func (s *Store) sender(ctx context.Context, v *View) (*etcdauth.AuthInfo, error) {
	if _, ok := cleanupUser(ctx); ok {
		return &etcdauth.AuthInfo{Username: rootUser, Revision: v.Revision()}, nil
	}
	info, err := v.named(ctx)
	if errors.Is(err, etcdauth.ErrInvalidAuthToken) && s.adopt(ctx, v) {
		info, err = v.named(ctx)
	}
	if err != nil {
		s.cfg.Logger.Warn("invalid auth token", zap.String("remote", ClientAddress(ctx)))
		return nil, err
	}
	if info == nil {
		info = s.certified(ctx, v)
	} else {
		s.recent.touch(tokenOf(ctx))
	}
	if info == nil {
		info = &etcdauth.AuthInfo{}
	}
	return info, nil
}

// named looks a request's token up. A context that has ended would make etcd's auth store deny a token that it knows.
func (v *View) named(ctx context.Context) (*etcdauth.AuthInfo, error) {
	return v.AuthInfoFromCtx(context.WithoutCancel(ctx))
}

// Read asks about users and roles. The revision is that of the store at this point.
func (s *Store) Read(ctx context.Context, read func(*View, *etcdauth.AuthInfo) error) (mvcc.Revision, error) {
	v, rev, err := s.newest(ctx)
	if err != nil {
		return 0, err
	}
	info, err := s.sender(ctx, v)
	if err != nil {
		return 0, err
	}
	return rev, read(v, info)
}

// over returns etcd's auth store over some records; nil tokens give out none. It does not log: what it takes for
// news is mostly none here.
func over(r *records, tokens etcdauth.TokenProvider, cost int) etcdauth.AuthStore {
	if tokens == nil {
		tokens, _ = etcdauth.NewTokenProvider(nil, "", nil, 0) // gives out none; has no error
	}
	return etcdauth.NewAuthStore(zap.NewNop(), r, tokens, cost)
}

// Settings returns the state as of everything that was acknowledged before the call, for a snapshot.
func (s *Store) Settings(ctx context.Context) ([]pdpb.Setting, error) {
	v, _, err := s.newest(ctx)
	if err != nil {
		return nil, err
	}
	return v.settings(), nil
}

// LocalSettings is Settings as this node knows them. It needs no quorum.
func (s *Store) LocalSettings() []pdpb.Setting { return s.current().settings() }

func (v *View) settings() []pdpb.Setting {
	edit := v.records.edit()
	edit.before = nil
	return slices.DeleteFunc(edit.changes(), func(x pdpb.Setting) bool { return !IsRecord(x.Name) && !strings.HasPrefix(x.Name, alarmPrefix) })
}
