package objstore

import (
	"context"
	"io"
	"iter"
	"strings"
	"time"
)

// Sub returns the objects below dir as a store.
func Sub(s Store, dir string) Store { return sub{s, strings.TrimSuffix(dir, "/") + "/"} }

type sub struct {
	parent Store
	prefix string // ends with a slash
}

func (s sub) Create(ctx context.Context, name string) (Writer, error) {
	return s.parent.Create(ctx, s.prefix+name)
}

func (s sub) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return s.parent.Open(ctx, s.prefix+name)
}

func (s sub) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	if after != "" {
		after = s.prefix + after
	}
	return func(yield func(Info, error) bool) {
		for info, err := range s.parent.List(ctx, s.prefix+prefix, after) {
			info.Name = strings.TrimPrefix(info.Name, s.prefix)
			if !yield(info, err) {
				return
			}
		}
	}
}

func (s sub) Delete(ctx context.Context, name string) error {
	return s.parent.Delete(ctx, s.prefix+name)
}

func (s sub) Sweep(ctx context.Context, prefix string, before time.Time) error {
	return s.parent.Sweep(ctx, s.prefix+prefix, before)
}

func (s sub) String() string { return Path(s.parent, strings.TrimSuffix(s.prefix, "/")) }
