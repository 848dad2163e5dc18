package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"braid/cmd/internal/backup/objstore"
)

const (
	format = 1
	magic  = "braid-repository"

	// sequenceMax turns sequence numbers around, so that a listing begins with the newest checkpoint.
	sequenceMax = 999_999_999_999
	// listedMax bounds a listing of checkpoints, which pile up if they cannot be deleted.
	listedMax = 64
	// racesMax bounds the attempts of a step that a running writer can overtake.
	racesMax = 10
)

var (
	// ErrEmpty reports a store without objects.
	ErrEmpty = errors.New("it is empty")
	// ErrNotRepository reports a store with other objects.
	ErrNotRepository = errors.New("it is not the repository of a continuous backup")
	// ErrDamaged reports an object that is missing, or is not what was written.
	ErrDamaged = errors.New("the repository is damaged")
)

// copies are the suffixes of a checkpoint's two objects. Creating the first commits it (J2).
var copies = [...]string{".a", ".b"}

func checkpointName(sequence uint64, suffix string) string {
	return fmt.Sprintf("%s%012d%s", checkpointsDir, sequenceMax-sequence, suffix)
}

func checksum(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func damaged(s objstore.Store, name, how string) error {
	return fmt.Errorf("%w: %s %s", ErrDamaged, objstore.Path(s, name), how)
}

// get reads an object that must exist.
func get(ctx context.Context, s objstore.Store, name string) ([]byte, error) {
	data, err := objstore.Get(ctx, s, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, damaged(s, name, "is missing")
	case err != nil:
		return nil, fmt.Errorf("failed to read %s: %w", objstore.Path(s, name), err)
	}
	return data, nil
}

func (c *Catalog) encode() ([]byte, error) {
	body, err := json.Marshal(c)
	body = append(body, '\n')
	return append(fmt.Appendf(nil, "%s %d %s\n", magic, format, checksum(body)), body...), err
}

func readCheckpoint(ctx context.Context, s objstore.Store, sequence uint64, suffix string) (*Catalog, error) {
	name := checkpointName(sequence, suffix)
	data, err := get(ctx, s, name)
	if err != nil {
		return nil, err
	}
	line, body, _ := bytes.Cut(data, []byte("\n"))
	head := strings.Split(string(line), " ")
	if len(head) != 3 || head[0] != magic || head[2] != checksum(body) {
		return nil, damaged(s, name, "has a wrong checksum")
	}
	if head[1] != strconv.Itoa(format) {
		return nil, fmt.Errorf("%s has format %q and this binary reads format %d", objstore.Path(s, name), head[1], format)
	}
	c := &Catalog{}
	if json.Unmarshal(body, c) != nil || c.Sequence != sequence {
		return nil, damaged(s, name, "is not the checkpoint of that name")
	}
	return c, nil
}

// listCheckpoints returns the newest sequence numbers, descending.
func listCheckpoints(ctx context.Context, s objstore.Store) ([]uint64, error) {
	return listCheckpointsUpTo(ctx, s, listedMax)
}

func listCheckpointsUpTo(ctx context.Context, s objstore.Store, limit int) (sequences []uint64, err error) {
	for o, err := range s.List(ctx, checkpointsDir, "") {
		if err != nil {
			return nil, fmt.Errorf("failed to list %s: %w", objstore.Path(s, checkpointsDir), err)
		}
		digits, suffix, _ := strings.Cut(strings.TrimPrefix(o.Name, checkpointsDir), ".")
		if n, err := strconv.ParseUint(digits, 10, 64); err == nil && len(digits) == 12 && slices.Contains(copies[:], "."+suffix) {
			sequences = append(sequences, sequenceMax-n)
		}
		if len(sequences) == limit {
			break
		}
	}
	return slices.Compact(sequences), nil
}

// Load reads the newest checkpoint. It never falls back to an older one (J3).
func Load(ctx context.Context, s objstore.Store) (*Catalog, error) {
	var failed uint64
	var failure error
	for range racesMax {
		sequences, err := listCheckpoints(ctx, s)
		if err != nil {
			return nil, err
		}
		if len(sequences) == 0 {
			if failure = classify(ctx, s); !errors.Is(failure, ErrDamaged) {
				return nil, failure
			}
			continue // a listing can miss checkpoints that are being replaced
		}
		if sequences[0] == failed {
			break
		}
		failed, failure = sequences[0], nil
		for _, suffix := range copies {
			c, err := readCheckpoint(ctx, s, sequences[0], suffix)
			if err == nil {
				return c, nil
			}
			if failure == nil || errors.Is(failure, ErrDamaged) && !errors.Is(err, ErrDamaged) {
				failure = err
			}
		}
	}
	return nil, failure
}

// classify describes a store without a checkpoint.
func classify(ctx context.Context, s objstore.Store) error {
	for o, err := range s.List(ctx, "", "") {
		switch dir, _, _ := strings.Cut(o.Name, "/"); {
		case err != nil:
			return fmt.Errorf("failed to list %s: %w", s, err)
		case dir == "lost+found":
		case slices.Contains([]string{checkpointsDir, logDir, fullDir}, dir+"/"):
			return damaged(s, checkpointsDir, "has no checkpoint")
		default:
			return fmt.Errorf("%s has %q: %w", s, o.Name, ErrNotRepository)
		}
	}
	return fmt.Errorf("%s: %w", s, ErrEmpty)
}
