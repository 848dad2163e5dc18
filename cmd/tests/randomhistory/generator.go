package randomhistory

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// DeckSize is the number of steps in which a Generator takes every kind of step at least once.
const DeckSize = 100

const stepTimeout = 20 * time.Second

// Generator writes a history. Its requests are a function of the seed, except for compaction
// revisions; which of them succeed also depends on when leases expire. One goroutine uses it at a
// time, and may change the exported fields between calls.
type Generator struct {
	// NoAuth leaves users and roles alone. NoAuthSwitch only leaves authentication on or off.
	NoAuth, NoAuthSwitch bool
	// NoLarge leaves out the steps that write megabytes.
	NoLarge bool
	// NoCompaction keeps all history.
	NoCompaction bool
	// CompactLimit, if set, returns the highest revision that may be compacted: a follower cannot
	// hold compaction back by itself.
	CompactLimit func() int64
	// Faults makes a step that meets an unavailable store count as taken.
	Faults bool

	client    *clientv3.Client
	seed      uint64
	rng       *rand.Rand
	deck      []step
	taken     int
	compacted int64
}

// step is one kind of change, with its number of cards in a deck.
type step struct {
	name  string
	cards int
	take  func(*Generator, context.Context) error
}

var steps = []step{
	{"put", 26, (*Generator).put},
	{"delete", 6, (*Generator).deleteKey},
	{"range delete", 3, (*Generator).deleteRange},
	{"transaction", 22, (*Generator).txn},
	{"two changes of a key", 5, (*Generator).changeTwice},
	{"large revision", 1, (*Generator).largeRevision},
	{"grant", 7, (*Generator).grant},
	{"attach", 9, (*Generator).attach},
	{"revoke", 3, (*Generator).revoke},
	{"expiring lease", 3, (*Generator).expiring},
	{"user change", 7, (*Generator).changeUser},
	{"role change", 5, (*Generator).changeRole},
	{"authentication switch", 2, (*Generator).switchAuth},
	{"compaction", 1, (*Generator).compact},
}

// New returns a generator that writes through a client from Store.Dial. It may change any key
// outside the prefix "/", which is left to the caller.
func New(client *clientv3.Client, seed uint64) *Generator {
	return &Generator{client: client, seed: seed, rng: rand.New(rand.NewPCG(seed, 0x686973746f7279))}
}

// Run takes n steps.
func (g *Generator) Run(ctx context.Context, n int) error {
	for range n {
		if len(g.deck) == 0 {
			g.shuffle()
		}
		s := g.deck[0]
		g.deck = g.deck[1:]
		g.taken++
		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := s.take(g, stepCtx)
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && !(g.Faults && Unavailable(err)) {
			return fmt.Errorf("seed %d, step %d (%s): %w", g.seed, g.taken, s.name, err)
		}
	}
	return nil
}

func (g *Generator) shuffle() {
	for _, s := range steps {
		g.deck = append(g.deck, slices.Repeat([]step{s}, s.cards)...)
	}
	g.rng.Shuffle(len(g.deck), func(i, j int) { g.deck[i], g.deck[j] = g.deck[j], g.deck[i] })
}

func (g *Generator) compact(ctx context.Context) error {
	fraction, physical := g.rng.Float64(), g.chance(50)
	if g.NoCompaction {
		return nil
	}
	resp, err := g.client.Get(ctx, "a")
	if err != nil {
		return err
	}
	limit := resp.Header.Revision
	if g.CompactLimit != nil {
		limit = min(limit, g.CompactLimit())
	}
	rev := g.compacted + int64(fraction*float64(limit-g.compacted))
	if rev <= g.compacted {
		return nil
	}
	// If a key was deleted and put again in the compaction revision, etcd drops the put and exits when the key is read.
	created, err := g.client.Get(ctx, "z", clientv3.WithFromKey(), clientv3.WithRev(rev), clientv3.WithMinCreateRev(rev), clientv3.WithKeysOnly())
	if err != nil {
		return except(err, rpctypes.ErrCompacted)
	}
	if len(created.Kvs) > 0 {
		rev--
	}
	g.compacted = rev
	var opts []clientv3.CompactOption
	if physical {
		opts = append(opts, clientv3.WithCompactPhysical())
	}
	_, err = g.client.Compact(ctx, rev, opts...)
	return except(err, rpctypes.ErrCompacted)
}

// Unavailable says whether err means that the store could not answer. A write may have been applied.
func Unavailable(err error) bool {
	// While etcd transfers leadership, it returns this error of Raft with the code Unknown.
	if err != nil && status.Convert(err).Message() == raft.ErrProposalDropped.Error() {
		return true
	}
	code := status.Code(err)
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = e.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// except drops the refusals that a request drawn without looking at the store can meet.
func except(err error, expected ...error) error {
	if slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	return err
}

func (g *Generator) chance(percent int) bool { return g.rng.IntN(100) < percent }

func pick[T any](g *Generator, from ...T) T { return from[g.rng.IntN(len(from))] }
