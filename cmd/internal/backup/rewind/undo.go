package rewind

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/keyset"
	"braid/mvcc"
)

// Undo deletes the keys that an undo file lists, if they are still as the restore created them (J17).
func Undo(ctx context.Context, file string, cluster *changes.Source, o Options) (res Result, err error) {
	o.Undo = true
	j, p := newJob(o, cluster, nil, repository.Point{}, false), newPlan()
	defer func() { err = errors.Join(err, j.target.Close(), p.close()) }()
	header, err := j.readUndoFile(ctx, file)
	if err != nil {
		return res, err
	}
	if _, err := cluster.Head(ctx); err != nil { // logs in, and learns the cluster's id
		return res, err
	}
	if header.Cluster != cluster.Cluster() {
		return res, failure.Invalid.Errorf("%s is from cluster %x, and the endpoints belong to cluster %x", file, header.Cluster, cluster.Cluster())
	}
	j.Keys = header.Set
	if err := j.makePlan(ctx, p); err != nil {
		return res, err
	}
	res = Result{Counts: p.Counts, Children: p.children, Outcome: &Outcome{Changed: p.skipped}}
	summary := fmt.Sprintf("the restore created %s, of which clients have changed %d", countKeys(j.keys), p.skipped)
	if err := p.print(o.Out, summary); err != nil || p.Delete == 0 || o.DryRun {
		return res, err
	}
	if err := j.confirm(); err != nil {
		return res, fmt.Errorf("%w; nothing was changed", err)
	}
	err = j.applyInOrder(ctx, p, verbDelete, res.Outcome, func([]change, int64) error { return nil })
	fmt.Fprintf(o.Out, "deleted %s; skipped %d that a client has changed\n", countKeys(res.Written), res.Changed)
	if err != nil {
		return res, fmt.Errorf("%w; to finish, run the undo again", err)
	}
	return res, nil
}

// undoHeader is the first line of an undo file. Each further line has a revision and a quoted key that it created.
type undoHeader struct {
	Cluster uint64 `json:"braidUndoForCluster,string"`
	keyset.Set
}

type undoFile struct{ *os.File }

// openUndoFile continues a file with the same header, or begins one. Without a name, it makes one in $TMPDIR.
func openUndoFile(name string, h undoHeader) (f undoFile, _ error) {
	header, err := json.Marshal(h)
	if err != nil {
		return f, err
	}
	if name == "" {
		f.File, err = os.CreateTemp("", "braid-undo-*.txt")
	} else {
		f.File, err = os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	}
	if err != nil {
		return f, fmt.Errorf("failed to open the undo file, which --undo-file names: %w", err)
	}
	if err := f.begin(string(header) + "\n"); err != nil {
		return f, errors.Join(err, f.Close())
	}
	return f, nil
}

func (f undoFile) begin(header string) error {
	existing, err := io.ReadAll(io.LimitReader(f, int64(len(header))))
	switch {
	case err != nil:
	case len(existing) == 0:
		_, err = f.WriteString(header)
	case string(existing) != header:
		err = failure.Invalid.Errorf("%s exists, and is not the undo file of a restore of the same keys in this cluster", f.Name())
	default: // a full disk may have torn the last line
		_, err = f.WriteString("\n")
	}
	return err
}

// record is not buffered, so that a killed process loses at most its last transaction.
func (f undoFile) record(batch []change, revision int64) error {
	var lines []byte
	for _, c := range batch {
		lines = fmt.Appendf(lines, "%d %q\n", revision, c.key)
	}
	if _, err := f.Write(lines); err != nil {
		return fmt.Errorf("the undo file lacks the keys of revision %d: %w", revision, err)
	}
	return nil
}

// undoLineMax bounds a line of a file that is something else.
const undoLineMax = 64 << 20

// readUndoFile makes the created keys the job's target.
func (j *job) readUndoFile(ctx context.Context, name string) (h undoHeader, err error) {
	f, err := os.Open(name)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, undoLineMax)
	lines.Scan()
	if json.Unmarshal([]byte(strings.TrimPrefix(lines.Text(), "\ufeff")), &h) != nil || h.Cluster == 0 {
		return h, errors.Join(failure.Invalid.Errorf("%s is not an undo file of braid restore --only-missing", name), lines.Err())
	}
	for n := 2; lines.Scan(); n++ {
		number, quoted, _ := strings.Cut(lines.Text(), " ")
		revision, numberErr := strconv.ParseInt(number, 10, 64)
		key, keyErr := strconv.Unquote(quoted)
		switch {
		case lines.Text() == "":
			continue
		case numberErr != nil || keyErr != nil || revision < 1:
			fmt.Fprintf(j.Out, "warning: line %d of %s is damaged, so its key stays\n", n, name)
			continue
		case !h.Contains([]byte(key)):
			return h, failure.Invalid.Errorf("line %d of %s has a key that the restore did not select", n, name)
		}
		if err := j.target.AddVersion(ctx, &mvcc.Version{Key: []byte(key), Mod: mvcc.Revision(revision)}); err != nil {
			return h, err
		}
	}
	return h, lines.Err()
}
