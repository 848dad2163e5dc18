package repository

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
)

// ErrSuperseded ends a writer whose checkpoint is no longer the newest.
var ErrSuperseded = errors.New("another process has taken over the repository")

const (
	// requestsMax is how many objects are read or deleted at once.
	requestsMax = 8
	// quotaRetries bounds the wait of a start for a server that is slow to notice deletions.
	quotaRetries = 300
)

// WriterOptions configure a writer. All are optional.
type WriterOptions struct {
	Keys      objstore.Keys
	Retention Retention
	// Fanout parts of one level are merged, into objects of at most PartBytes. The defaults are 16 and 16 MiB.
	Fanout    int
	PartBytes int64
	// Retry is called when the store has failed. If it returns nil, the request is repeated.
	Retry func(context.Context, error) error
	// Report receives failures that do not stop the writer. After ErrDamaged, a new full backup is needed.
	Report func(error)
	// Accept can refuse what Claim has found, before anything is written. An empty store has the zero Identity.
	Accept func(Identity) error
	// Conceal replaces each cursor that Claim has found. Releases up to 0.8 stored plain ones beside encrypted data.
	Conceal func(changes.Cursor) changes.Cursor
	// Now is the clock for the retention while the store is full.
	Now func() time.Time

	deletionsMax int // at once; a test may lower it
}

// Writer is the only process that may extend a repository. Append and Tidy belong to one goroutine, and must not be
// called again after an error. The other methods are safe for concurrent use.
type Writer struct {
	raw     objstore.Store
	store   objstore.Store // guarded
	o       WriterOptions
	epoch   uint64
	name    string
	started time.Time
	lost    atomic.Bool // the last check failed

	// These belong to the goroutine of Append.
	claimed bool
	stale   []uint64      // checkpoints to delete, oldest first
	unnamed map[string]ID // parts that were stored since the last commit, by checksum
	swept   time.Time

	sweeping sync.Mutex

	mu      sync.Mutex
	catalog *Catalog // committed, and never changed
	counter uint64
	// settled is the first ID that was unused at the last commit. What is below it and not in catalog or pending is garbage.
	settled ID
	pending map[ID]bool // full backups that may yet be added
	// released have expired, and may be deleted although catalog names them. The map is never changed.
	released map[ID]bool
}

// CheckKeys refuses keys other than the repository's: no single key could then restore it.
func (c *Catalog) CheckKeys(keys objstore.Keys) error {
	switch have := keys.Recipients(); {
	case slices.Equal(have, c.Recipients):
		return nil
	case len(c.Recipients) == 0:
		return fmt.Errorf("the repository cannot be continued: %w", objstore.ErrNotEncrypted)
	case len(have) == 0:
		// Whoever can write to the store can put a key of their own in the catalog.
		return errors.New("wrong key: none was given, and the repository is encrypted; pass --encrypt-to with the public keys from your own records, not from the repository")
	default:
		return fmt.Errorf("wrong key: the repository is encrypted to %s, and the given keys are %s; to change keys, start another repository",
			strings.Join(c.Recipients, ", "), strings.Join(have, ", "))
	}
}

// Claim creates a repository in an empty store, or takes one over. A running writer fails at its next commit (J2).
func Claim(ctx context.Context, s objstore.Store, o WriterOptions) (w *Writer, err error) {
	o.Fanout, o.PartBytes = cmp.Or(o.Fanout, 16), cmp.Or(o.PartBytes, 16<<20)
	if o.Now == nil {
		o.Now = time.Now
	}
	for range racesMax {
		var c *Catalog
		if c, err = Load(ctx, s); errors.Is(err, ErrEmpty) {
			c, err = &Catalog{Recipients: o.Keys.Recipients()}, nil
		}
		if err == nil && o.Accept != nil {
			err = o.Accept(c.Identity)
		}
		if err == nil {
			err = c.CheckKeys(o.Keys)
		}
		if err == nil && c.Sequence == 0 {
			err = objstore.Prepare(s)
		}
		if err != nil {
			return nil, err
		}
		for i := 0; i < len(c.Logs) && o.Conceal != nil; i++ {
			c.Logs[i].Tip.Cursor = o.Conceal(c.Logs[i].Tip.Cursor)
		}
		w = newWriter(s, c, o)
		if err = w.claim(ctx); err == nil {
			return w, nil
		} else if !errors.Is(err, ErrSuperseded) {
			break
		}
	}
	return nil, err
}

func newWriter(s objstore.Store, c *Catalog, o WriterOptions) *Writer {
	w := &Writer{raw: s, o: o, epoch: c.Sequence + 1, name: rand.Text(), started: o.Now(), catalog: c,
		counter: 1000 * mathrand.Uint64N(900_000_000), pending: map[ID]bool{}, unnamed: map[string]ID{}}
	w.store = guarded{s, w}
	// The last writer may still be running, but it commits nothing that is older than its newest full backup.
	for _, l := range c.Restorable() {
		w.settled = l.Fulls[len(l.Fulls)-1].ID
	}
	return w
}

// claim commits the writer's first checkpoint.
func (w *Writer) claim(ctx context.Context) error {
	retry := w.o.Retry
	w.o.Retry = nil // a store that cannot be written at all must fail the start
	defer func() { w.o.Retry = retry }()
	err := w.commit(ctx, w.catalog.clone())
	for i := 0; objstore.IsFull(err); i++ {
		if i > 0 {
			if len(w.released) == 0 || retry == nil || i > quotaRetries {
				return explainFull(err)
			} else if err := retry(ctx, explainFull(err)); err != nil {
				return err
			}
		}
		_, err = w.makeRoom(ctx)
	}
	return err
}

// Catalog returns the last checkpoint, which must not be changed.
func (w *Writer) Catalog() *Catalog {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.catalog
}

func (w *Writer) nextID() ID {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counter++
	return newID(w.epoch, w.counter)
}

// BeginFull returns where to write a full backup. It is kept from Sweep until an update adds it, or AbandonFull.
func (w *Writer) BeginFull() (ID, objstore.Store) {
	// In one step: a commit and a sweep in between would take the ID for garbage.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counter++
	id := newID(w.epoch, w.counter)
	w.pending[id] = true
	return id, fullStore(w.store, id)
}

// AbandonFull leaves a full backup that no update will add to Sweep.
func (w *Writer) AbandonFull(id ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.pending, id)
}

func fullStore(s objstore.Store, id ID) objstore.Store { return objstore.Sub(s, fullDir+string(id)) }

// Append stores updates, in one part for each log, and then a checkpoint.
func (w *Writer) Append(ctx context.Context, updates []Update) error {
	return w.withRoom(ctx, func() error { return w.append(ctx, updates) })
}

func (w *Writer) append(ctx context.Context, updates []Update) error {
	next := w.Catalog().clone()
	var data []byte
	var span Span
	for i, u := range updates {
		if err := next.apply(u); err != nil {
			return err
		}
		if len(u.Segment) > 0 {
			data = append(data, u.Segment...)
			span.extend(u.Span)
		}
		if len(data) > 0 && (i+1 == len(updates) || updates[i+1].Begin != nil) {
			p, err := w.putPart(ctx, data, Part{Span: span})
			if err != nil {
				return err
			}
			next.Last().Parts, data, span = append(next.Last().Parts, p), nil, Span{}
		}
	}
	return w.commit(ctx, next)
}

// apply records an update, apart from its segment.
func (c *Catalog) apply(u Update) error {
	var end Position
	if l := c.Last(); l != nil {
		end = l.Tip.Position
	} else if u.Begin == nil {
		return errors.New("the first update does not begin a log")
	}
	if first := cmp.Or(u.Span.First, u.Tip.Position+1); first != end+1 {
		return fmt.Errorf("an update at position %d does not follow position %d", first, end)
	}
	if u.Begin != nil {
		c.Logs = append(c.Logs, Log{Origin: *u.Begin, Start: u.Span.First})
	}
	l := c.Last()
	if l.Tip = u.Tip; u.Full != nil {
		l.Fulls = append(l.Fulls, *u.Full)
	}
	return nil
}

// putPart stores a part, unless an attempt that ran out of room has stored it.
func (w *Writer) putPart(ctx context.Context, data []byte, p Part) (Part, error) {
	p.SHA256, p.Bytes = checksum(data), int64(len(data))
	if p.ID = w.unnamed[p.SHA256]; p.ID == "" {
		p.ID = w.nextID()
		if err := w.put(ctx, partName(p.ID), data); err != nil {
			return p, err
		}
		w.unnamed[p.SHA256] = p.ID
	}
	return p, nil
}

// put creates an object. An earlier attempt that seemed to fail may have created it.
func (w *Writer) put(ctx context.Context, name string, data []byte) error {
	return w.persist(ctx, func() error {
		err := objstore.Put(ctx, w.store, name, data)
		if errors.Is(err, objstore.ErrExists) {
			var have []byte
			if have, err = get(ctx, w.store, name); errors.Is(err, ErrDamaged) || err == nil && !bytes.Equal(have, data) {
				return cmp.Or(w.check(ctx), fmt.Errorf("%s: %w", w.store, ErrSuperseded))
			}
		}
		if err != nil {
			return fmt.Errorf("failed to write %s: %w", objstore.Path(w.store, name), err)
		}
		return nil
	})
}

// persist repeats a request while the store fails or is absent. A full store is left to withRoom.
func (w *Writer) persist(ctx context.Context, request func() error) error {
	for {
		err := request()
		final := errors.Is(err, ErrSuperseded) || errors.Is(err, ErrReplaced) || errors.Is(err, ErrDamaged) || objstore.IsFull(err)
		if err == nil || w.o.Retry == nil || final || ctx.Err() != nil {
			return err
		}
		if err := w.o.Retry(ctx, err); err != nil {
			return err
		}
	}
}

// commit makes next the newest checkpoint, and deletes the older ones.
func (w *Writer) commit(ctx context.Context, next *Catalog) error {
	last := w.Catalog()
	next.Sequence, next.Writer, next.Repository = last.Sequence+1, w.name, cmp.Or(last.Repository, w.name)
	data, err := next.encode()
	if err == nil {
		err = w.put(ctx, checkpointName(next.Sequence, copies[0]), data)
	}
	if err != nil {
		return err
	}
	second := checkpointName(next.Sequence, copies[1])
	copyErr := w.put(ctx, second, data)
	if copyErr != nil && !objstore.IsFull(copyErr) {
		return copyErr
	}
	if w.claimed {
		w.stale = append(w.stale, last.Sequence)
	} else if w.stale, err = w.confirmClaim(ctx); err != nil {
		return err
	}
	w.claimed, w.unnamed = true, map[string]ID{}
	w.mu.Lock()
	w.catalog, w.settled = next, newID(w.epoch, w.counter+1)
	for _, l := range next.Logs {
		for _, f := range l.Fulls {
			delete(w.pending, f.ID)
		}
	}
	w.mu.Unlock()
	// In order: a paused writer must lose its checkpoint before the next name becomes free (J2).
	for i := 0; i < listedMax && len(w.stale) > 0; i++ {
		if err := w.deleteAll(ctx, w.raw, checkpointNames(w.stale[0])); err != nil {
			w.report(err)
			break
		}
		w.stale = w.stale[1:]
	}
	if copyErr != nil { // the deletion may have made room
		if err := objstore.Put(ctx, w.store, second, data); err != nil {
			w.report(fmt.Errorf("the checkpoint has only one copy: %w", err))
		}
	}
	return nil
}

// confirmClaim checks that the writer's first checkpoint is the newest, and returns the others, oldest first.
func (w *Writer) confirmClaim(ctx context.Context) ([]uint64, error) {
	switch listed, err := listCheckpointsUpTo(ctx, w.store, math.MaxInt); {
	case err != nil:
		return nil, err
	case len(listed) == 0 || listed[0] < w.epoch:
		return nil, damaged(w.store, checkpointsDir, "lacks a checkpoint that was just written: it was deleted, or the store's listings are not consistent")
	case listed[0] > w.epoch:
		return nil, fmt.Errorf("%s: %w", w.store, ErrSuperseded)
	default:
		slices.Reverse(listed)
		return listed[:len(listed)-1], nil
	}
}

func checkpointNames(sequences ...uint64) (names []string) {
	for _, sequence := range sequences {
		for _, suffix := range copies {
			names = append(names, checkpointName(sequence, suffix))
		}
	}
	return names
}

// delete removes garbage. What it fails to remove is found again later.
func (w *Writer) delete(ctx context.Context, names []string) {
	w.report(w.deleteAll(ctx, w.store, names))
}

func (w *Writer) deleteAll(ctx context.Context, s objstore.Store, names []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(cmp.Or(w.o.deletionsMax, requestsMax))
	for _, name := range names {
		group.Go(func() error {
			if err := s.Delete(ctx, name); err != nil {
				return fmt.Errorf("failed to delete %s: %w", objstore.Path(s, name), err)
			}
			return nil
		})
	}
	return group.Wait()
}

func (w *Writer) report(err error) {
	if err != nil && !errors.Is(err, context.Canceled) && w.o.Report != nil {
		w.o.Report(err)
	}
}
