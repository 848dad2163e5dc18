package rewind

import (
	"context"
	"fmt"
	"io"
	"slices"

	"google.golang.org/grpc"

	"braid/cmd/internal/base/keyset"
	"braid/mvcc"
)

// overwritesListedMax bounds the result. The output has all of them.
const overwritesListedMax = 1000

// Overwrite is a change that a client made after the plan. Revision is a target that has it. Key has Go's escapes.
type Overwrite struct {
	Key      string        `json:"key"`
	Revision mvcc.Revision `json:"revision"`
}

// overwrites reports the changes that neither the plan nor the undo target may have (J13).
type overwrites struct {
	out    io.Writer
	count  int64
	listed []Overwrite
	// pending has the ModRevisions that were reported for a batch that may be tried again.
	pending map[string]int64
}

func (o *overwrites) report(key []byte, target mvcc.Revision) {
	fmt.Fprintf(o.out, "warning: %q changed after the plan, and is overwritten; --to-revision %d has that change\n", key, target)
	o.count++
	if len(o.listed) < overwritesListedMax {
		o.listed = append(o.listed, Overwrite{keyset.Escape(key), target})
	}
}

// reportAndWrite reports before it writes, because the response may be lost.
func (j *job) reportAndWrite(ctx context.Context, conn *grpc.ClientConn, batch []change) error {
	o := &j.overwrites
	isNews := func(c change) bool {
		read, reported := o.pending[string(c.key)]
		return c.unplanned && (!reported || read != c.read)
	}
	if slices.ContainsFunc(batch, isNews) {
		head, err := j.cluster.Head(ctx) // has what was read, or the write fails
		if err != nil {
			return err
		}
		for _, c := range batch {
			if isNews(c) {
				o.report(c.key, head)
				o.pending[string(c.key)] = c.read
			}
		}
	}
	if err := j.write(ctx, conn, batch); err != nil {
		return err
	}
	clear(o.pending)
	return nil
}
