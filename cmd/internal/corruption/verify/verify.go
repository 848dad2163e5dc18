// Package verify checks the data directory of a stopped member without changing it.
package verify

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/corruption/repair"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

// Result is what was checked and found.
type Result struct {
	Files    int       `json:"files"`
	Bytes    int64     `json:"bytes"`
	Logs     int       `json:"logs"`
	Replicas int       `json:"replicas"`
	Versions int64     `json:"versions"`
	Problems []Problem `json:"problems"`
	// Uninitialized are the regions with a log but no state, which is normal after a crash or during a rebuild.
	Uninitialized []uint64 `json:"uninitialized,omitempty"`
}

// Problem is damage to a file or to a region's replica.
type Problem struct {
	Path   string `json:"path,omitempty"` // relative to the data directory
	Region uint64 `json:"region,omitempty"`
	Range  string `json:"range,omitempty"`
	Error  string `json:"error"`
}

// wholeRange is Span.String without its shortening, since programs read the report.
func wholeRange(s mvcc.Span) string {
	if s.End == nil {
		return fmt.Sprintf("[%q,+inf)", s.Start)
	}
	return fmt.Sprintf("[%q,%q)", s.Start, s.End)
}

func (p Problem) String() string {
	if p.Region != 0 {
		return fmt.Sprintf("region %d %s: %s", p.Region, p.Range, p.Error)
	}
	return p.Path + ": " + p.Error
}

// Progress is told how far a stage has come. total is zero if it is unknown.
type Progress = func(stage string, done, total int64)

type checker struct {
	Result
	dir      string
	progress Progress
	log      *wal.Reader // nil if it is damaged or was never written
}

// Run checks dir. Damage is reported in the result; an error means that the check could not be completed.
func Run(ctx context.Context, dir string, progress Progress) (_ *Result, err error) {
	c := &checker{dir: dir, progress: progress, Result: Result{Problems: []Problem{}}}
	if _, err := os.Stat(dir); err != nil {
		return nil, err
	}
	if !c.exists(datadir.IdentityFile) && !c.exists(datadir.StateDir) {
		return nil, fmt.Errorf("%s is not a data directory: it has neither %s nor %s", dir, datadir.IdentityFile, datadir.StateDir)
	}
	lock, err := datadir.Lock(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	identity, err := datadir.ReadIdentity(dir)
	if err := c.fileProblem(datadir.IdentityFile, err); err != nil {
		return nil, err
	}
	if c.exists(datadir.WALDir) || identity != nil && !identity.Joining && identity.Starts > 0 && !c.exists(datadir.RestoredFile) {
		progress("reading the WAL", 0, 0)
		if c.log, err = wal.OpenReader(filepath.Join(dir, datadir.WALDir), wal.Options{}); err == nil {
			defer func() { err = errors.Join(err, c.log.Close()) }()
			c.Logs = len(c.log.Groups())
		} else if err := c.fileProblem(datadir.WALDir, err); err != nil {
			return nil, err
		}
	}
	if err := c.checkState(ctx); err != nil {
		return nil, err
	}
	return &c.Result, nil
}

func (c *checker) exists(name string) bool {
	_, err := os.Stat(filepath.Join(c.dir, name))
	return !errors.Is(err, fs.ErrNotExist)
}

// fileProblem records err as damage, unless it only says that this process cannot read the file.
func (c *checker) fileProblem(path string, err error) error {
	_, system := errors.AsType[*fs.PathError](err)
	switch {
	case errors.Is(err, mvcc.ErrCorrupt), errors.Is(err, fs.ErrNotExist):
	case err == nil, system, errors.Is(err, engine.ErrFormat), errors.Is(err, context.Canceled):
		return err
	}
	c.Problems = append(c.Problems, Problem{Path: path, Error: err.Error()})
	return nil
}

func (c *checker) checkState(ctx context.Context) (err error) {
	dir := filepath.Join(c.dir, datadir.StateDir)
	state, err := engine.Inspect(nil, dir)
	if err != nil {
		return c.fileProblem(datadir.StateDir, err)
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	for _, f := range state.Files() {
		c.progress("checking files", int64(c.Files), int64(len(state.Files())))
		if err := c.fileProblem(filepath.Join(datadir.StateDir, f.Name), state.VerifyFile(ctx, f)); err != nil {
			return err
		}
		c.Files++
		c.Bytes += f.Bytes
	}
	record, recordErr := repair.ReadRecord(dir)
	stored, storedErr := state.Positions()
	replicas, err := repair.Replicas(stored)
	if err := errors.Join(recordErr, storedErr, err); err != nil {
		return c.fileProblem(datadir.StateDir, err)
	}
	for i := range replicas {
		d := &replicas[i].Descriptor
		err := c.checkReplica(ctx, state, &replicas[i], len(replicas))
		if err == nil && record.HasDiverged(d.Span) {
			err = fmt.Errorf("%w: the replica differed from its peers, and the next start rebuilds it", mvcc.ErrCorrupt)
		}
		if errors.Is(err, mvcc.ErrCorrupt) {
			c.Problems = append(c.Problems, Problem{Region: uint64(d.ID), Range: wholeRange(d.Span), Error: err.Error()})
		} else if err != nil {
			return err
		}
		c.Replicas++
	}
	if c.log != nil {
		for _, id := range c.log.Groups() {
			if id >= raftid.FirstRegion && stored[uint64(id)] == nil && c.log.Group(id).LastIndex() > 0 {
				c.Uninitialized = append(c.Uninitialized, uint64(id))
			}
		}
	}
	if len(c.Problems) > 0 { // the repair of those also replaces the counts
		return ctx.Err()
	}
	c.progress("checking the lease index", 0, 0)
	if err := c.fileProblem(datadir.StateDir, state.VerifyLeaseIndex(ctx)); err != nil {
		return err
	}
	c.progress("checking key counts", 0, 0)
	return c.fileProblem(datadir.StateDir, state.VerifyCounts(ctx))
}

func (c *checker) checkReplica(ctx context.Context, state *engine.Inspector, p *regionpb.Position, total int) error {
	if c.log != nil {
		if start := c.log.Group(p.Descriptor.ID).Start().Index; p.Index < start { // D6
			return fmt.Errorf("%w: the state ends at index %d and the log begins after %d", mvcc.ErrCorrupt, p.Index, start)
		}
	}
	return state.VerifySpan(p.Descriptor.Span, func(*mvcc.Version) error {
		if c.Versions%4096 == 0 {
			c.progress("checking replicas", int64(c.Replicas), int64(total))
		}
		c.Versions++
		return ctx.Err()
	})
}
