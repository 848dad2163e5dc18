package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"
	"time"

	"braid/cmd/internal/backup/objstore"
)

var (
	// ErrAbsent reports a store that had a repository, and has none now.
	ErrAbsent = errors.New("the repository has disappeared")
	// ErrReplaced reports a store that has another repository than before, or an older copy.
	ErrReplaced = errors.New("the repository was replaced")
)

// Identity names a repository, and one of its checkpoints.
type Identity struct {
	Sequence uint64 `json:"sequence"`
	// Repository is a random name. Release 0.3 neither writes nor keeps it.
	Repository string `json:"repository,omitempty"`
}

// Follows returns an error unless this checkpoint is an earlier one, or can descend from it. The zero value stands
// for a store without a checkpoint.
func (i Identity) Follows(earlier Identity) error {
	switch other := i.Repository != earlier.Repository && earlier.Repository != ""; {
	case i.Sequence == 0:
		return fmt.Errorf("%w: its volume may be unmounted, or it was moved or deleted", ErrAbsent)
	case other && (i.Repository != "" || i.Sequence <= earlier.Sequence):
		return fmt.Errorf("%w by another one", ErrReplaced)
	case i.Sequence < earlier.Sequence:
		return fmt.Errorf("%w by an older copy, with checkpoint %d instead of %d", ErrReplaced, i.Sequence, earlier.Sequence)
	}
	return nil
}

// holds reports whether the store still has the writer's last checkpoint.
func (w *Writer) holds(ctx context.Context) (bool, error) {
	for last := w.Catalog(); last.Sequence > 0; {
		for _, suffix := range copies {
			if c, err := readCheckpoint(ctx, w.raw, last.Sequence, suffix); err == nil {
				return c.Writer == last.Writer, nil
			} else if !errors.Is(err, ErrDamaged) {
				return false, err
			}
		}
		newer := w.Catalog() // a commit may have deleted it meanwhile
		if newer == last {
			return false, nil
		}
		last = newer
	}
	return true, nil
}

// check returns an error unless the store holds the writer's repository, and no other writer has taken over (J2, J10).
func (w *Writer) check(ctx context.Context) error {
	held, err := w.holds(ctx)
	if w.lost.Store(!held); held || err != nil {
		return err
	}
	return w.diagnose(ctx)
}

// diagnose says why the store lacks the writer's last checkpoint.
func (w *Writer) diagnose(ctx context.Context) error {
	last := w.Catalog()
	c, err := Load(ctx, w.raw)
	switch {
	case errors.Is(err, ErrEmpty) || errors.Is(err, ErrNotRepository) || errors.Is(err, ErrDamaged):
		c = &Catalog{}
	case err != nil:
		return err
	}
	if err = c.Follows(last.Identity); err == nil {
		if err = ErrSuperseded; c.Writer == w.name {
			err = ErrAbsent // and has just returned
		}
	}
	return fmt.Errorf("%s: %w", w.raw, err)
}

// guarded is a writer's store. It changes nothing, and reports nothing as missing, unless the writer's check passes.
type guarded struct {
	objstore.Store
	w *Writer
}

func (g guarded) Create(ctx context.Context, name string) (objstore.Writer, error) {
	if g.w.lost.Load() {
		if err := g.w.check(ctx); err != nil {
			return nil, err
		}
	}
	upload, err := g.Store.Create(ctx, name)
	if err != nil {
		return nil, cmp.Or(g.w.check(ctx), err)
	}
	return guardedUpload{upload, ctx, g.w, name}, nil
}

type guardedUpload struct {
	objstore.Writer
	ctx  context.Context
	w    *Writer
	name string
}

// Commit checks twice. A directory commits only where the upload began, so there the first check suffices. A bucket
// may change while a request is repeated, and the second check also detects a takeover (J2).
func (u guardedUpload) Commit() error {
	if err := u.w.check(u.ctx); err != nil {
		return errors.Join(err, u.Abort())
	}
	err := u.Writer.Commit()
	if held, checkErr := u.w.holds(u.ctx); held || checkErr != nil {
		return cmp.Or(err, checkErr)
	}
	// Only a checkpoint's name can also belong to another writer.
	if _, suffix, _ := strings.Cut(u.name, "."); strings.HasPrefix(u.name, checkpointsDir) {
		if c, err := readCheckpoint(u.ctx, u.w.raw, u.w.Catalog().Sequence+1, "."+suffix); err != nil || c.Writer != u.w.name {
			return u.w.diagnose(u.ctx)
		}
	}
	return errors.Join(u.w.raw.Delete(u.ctx, u.name), u.w.diagnose(u.ctx))
}

func (g guarded) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := g.Store.Open(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		err = cmp.Or(g.w.check(ctx), err)
	}
	return r, err
}

func (g guarded) List(ctx context.Context, prefix, after string) iter.Seq2[objstore.Info, error] {
	return func(yield func(objstore.Info, error) bool) {
		for o, err := range g.Store.List(ctx, prefix, after) {
			if !yield(o, err) || err != nil {
				return
			}
		}
		if err := g.w.check(ctx); err != nil {
			yield(objstore.Info{}, err)
		}
	}
}

func (g guarded) Delete(ctx context.Context, name string) error {
	if err := g.w.check(ctx); err != nil {
		return err
	}
	return g.Store.Delete(ctx, name)
}

func (g guarded) Sweep(ctx context.Context, prefix string, before time.Time) error {
	if err := g.w.check(ctx); err != nil {
		return err
	}
	return g.Store.Sweep(ctx, prefix, before)
}
