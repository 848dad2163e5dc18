package repository

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/rescue/objstore"
)

// ErrSuperseded ends a writer whose checkpoint is no longer the newest.
var ErrSuperseded = errors.New("another process has taken over the repository")

// requestsMax is how many objects are read or deleted at once.
const requestsMax = 8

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
}

// Writer is the only process that may extend a repository. Append and Tidy belong to one goroutine, and must not be
// called again after an error. The other methods are safe for concurrent use.
type Writer struct {
	store objstore.Store
	o     WriterOptions
	epoch uint64

	mu      sync.Mutex
	catalog *Catalog // committed, and never changed
	counter uint64
	// settled is the first ID that was unused at the last commit. What is below it and not in catalog or pending is garbage.
	settled ID
	pending map[ID]bool // full backups that may yet be added
}

// CheckKeys refuses keys other than the repository's: no single key could then restore it.
func (c *Catalog) CheckKeys(keys objstore.Keys) error {
	switch have := keys.Recipients(); {
	case slices.Equal(have, c.Recipients):
		return nil
	case len(c.Recipients) == 0:
		return fmt.Errorf("the repository cannot be continued: %w", objstore.ErrNotEncrypted)
	case len(have) == 0:
		return fmt.Errorf("wrong key: none was given, and the repository is encrypted; pass --encrypt-to %s", strings.Join(c.Recipients, " --encrypt-to "))
	default:
		return fmt.Errorf("wrong key: the repository is encrypted to %s, and the given keys are %s; to change keys, start another repository",
			strings.Join(c.Recipients, ", "), strings.Join(have, ", "))
	}
}

// Claim creates a repository in an empty store, or takes one over. A running writer fails at its next commit (J2).
func Claim(ctx context.Context, s objstore.Store, o WriterOptions) (w *Writer, err error) {
	o.Fanout, o.PartBytes = cmp.Or(o.Fanout, 16), cmp.Or(o.PartBytes, 16<<20)
	for range racesMax {
		c, err := Load(ctx, s)
		if errors.Is(err, ErrEmpty) {
			c, err = &Catalog{Recipients: o.Keys.Recipients()}, nil
		}
		if err == nil {
			err = c.CheckKeys(o.Keys)
		}
		if err != nil {
			return nil, err
		}
		w = &Writer{store: s, o: o, epoch: c.Sequence + 1, pending: map[ID]bool{}}
		w.o.Retry, c.Writer = nil, rand.Text() // a store that cannot be written at all must fail the start
		if err = w.commit(ctx, c); errors.Is(err, ErrSuperseded) {
			continue
		} else if err != nil {
			return nil, err
		}
		w.o.Retry = o.Retry
		return w, nil
	}
	return nil, fmt.Errorf("%s: %w", s, ErrSuperseded)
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

func (w *Writer) putPart(ctx context.Context, data []byte, p Part) (Part, error) {
	p.ID, p.SHA256, p.Bytes = w.nextID(), checksum(data), int64(len(data))
	return p, w.put(ctx, partName(p.ID), data)
}

// put creates an object. An earlier attempt that seemed to fail may have created it.
func (w *Writer) put(ctx context.Context, name string, data []byte) error {
	return w.persist(ctx, func() error {
		err := objstore.Put(ctx, w.store, name, data)
		if errors.Is(err, objstore.ErrExists) {
			var have []byte
			if have, err = get(ctx, w.store, name); errors.Is(err, ErrDamaged) || err == nil && !bytes.Equal(have, data) {
				return fmt.Errorf("%s: %w", w.store, ErrSuperseded)
			}
		}
		if err != nil {
			return fmt.Errorf("failed to write %s: %w", objstore.Path(w.store, name), err)
		}
		return nil
	})
}

// persist repeats a request while the store fails.
func (w *Writer) persist(ctx context.Context, request func() error) error {
	for {
		err := request()
		if err == nil || w.o.Retry == nil || errors.Is(err, ErrSuperseded) || errors.Is(err, ErrDamaged) || ctx.Err() != nil {
			return err
		}
		if err := w.o.Retry(ctx, err); err != nil {
			return err
		}
	}
}

// commit makes next the newest checkpoint, and deletes the older ones.
func (w *Writer) commit(ctx context.Context, next *Catalog) error {
	next.Sequence++
	data, err := next.encode()
	if err != nil {
		return err
	}
	for _, suffix := range copies {
		if err := w.put(ctx, checkpointName(next.Sequence, suffix), data); err != nil {
			return err
		}
	}
	// The name may have been free only because another writer has passed it and deleted it (J2).
	var listed []uint64
	if err := w.persist(ctx, func() (err error) {
		listed, err = listCheckpoints(ctx, w.store)
		return err
	}); err != nil {
		return err
	}
	switch {
	case len(listed) > 0 && listed[0] > next.Sequence:
		if listed[0] > next.Sequence+1 { // the writer of the next one may have yet to see this one (J3)
			w.delete(ctx, checkpointNames(next.Sequence))
		}
		return fmt.Errorf("%s: %w", w.store, ErrSuperseded)
	case !slices.Contains(listed, next.Sequence) || next.Sequence > 1 && !slices.Contains(listed, next.Sequence-1):
		return damaged(w.store, checkpointsDir, "lacks a checkpoint that was just written: it was deleted, or the store's listings are not consistent")
	}
	w.mu.Lock()
	w.catalog, w.settled = next, newID(w.epoch, w.counter+1)
	for _, l := range next.Logs {
		for _, f := range l.Fulls {
			delete(w.pending, f.ID)
		}
	}
	w.mu.Unlock()
	w.delete(ctx, checkpointNames(listed[1:]...))
	return nil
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
	if err := deleteAll(ctx, w.store, names); err != nil && ctx.Err() == nil {
		w.report(err)
	}
}

func deleteAll(ctx context.Context, s objstore.Store, names []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(requestsMax)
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
	if w.o.Report != nil {
		w.o.Report(err)
	}
}
