package repair

import (
	"context"
	"errors"

	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// source is a closed engine that may be damaged. The zero value has no replicas.
type source struct {
	in       *engine.Inspector
	stored   map[uint64][]byte
	replicas []regionpb.Position
}

func openSource(dir string) (s source, err error) {
	if s.in, err = engine.Inspect(nil, dir); err != nil {
		return source{}, err
	}
	if s.stored, err = s.in.Positions(); err == nil {
		s.replicas, err = Replicas(s.stored)
	}
	if err != nil {
		return source{}, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s source) Close() error {
	if s.in == nil {
		return nil
	}
	return s.in.Close()
}

func isDamage(err error) bool {
	return errors.Is(err, mvcc.ErrCorrupt) || errors.Is(err, engine.ErrStream)
}

func (s source) copyReplica(ctx context.Context, to *engine.Engine, d *pdpb.Descriptor) (err error) {
	if _, done, err := to.Position(uint64(d.ID)); done || err != nil {
		return err
	}
	imp, err := to.NewImport(uint64(d.ID), d.Span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, imp.Close()) }()
	if err := s.in.Export(ctx, d.Span, imp); err != nil {
		return err
	}
	return imp.Install(s.stored[uint64(d.ID)])
}

// measure reads a replica and returns its uncompressed size.
func (s source) measure(ctx context.Context, d *pdpb.Descriptor) (uint64, error) {
	var n byteCount
	err := s.in.Export(ctx, d.Span, &n)
	return uint64(n), err
}

type byteCount uint64

func (n *byteCount) Write(p []byte) (int, error) {
	*n += byteCount(len(p))
	return len(p), nil
}
