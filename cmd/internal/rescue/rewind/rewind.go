// Package rewind returns one prefix of a running cluster to a point of a continuous backup (J13, J14). It is an ordinary
// client: it reads the point's keys into a sorted file, and joins that with the cluster's keys in several passes.
package rewind

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/rescue/extsort"
	"braid/cmd/internal/rescue/repository"
	"braid/cmd/internal/rescue/restore"
	"braid/mvcc"
)

// Options say what to restore. Out receives the plan, and Log the progress and the question that Confirm waits for.
type Options struct {
	Prefix                          string
	Target                          repository.Target
	DryRun, Yes, AcceptOtherCluster bool
	Out, Log                        io.Writer
	Confirm                         func() bool
	Progress                        func(log io.Writer, step string) (report func(done, total int64), finish func())
}

// Result names the target, and counts the differences that were found before the first write.
type Result struct {
	Revision mvcc.Revision       `json:"revision"`
	Position repository.Position `json:"position"`
	Create   int64               `json:"create"`
	Update   int64               `json:"update"`
	Delete   int64               `json:"delete"`
	// UndoRevision is the cluster's just before the first write. Expired counts restored keys whose leases have ended.
	UndoRevision mvcc.Revision `json:"undoRevision,omitempty"`
	Expired      int64         `json:"expired"`
}

// Run restores a prefix. After an error, some of the changes may have been made, and it can be run again.
func Run(ctx context.Context, r *repository.Reader, cluster *changes.Source, o Options) (res Result, err error) {
	p, err := r.Resolve(ctx, o.Target)
	if err != nil {
		return res, err
	}
	if _, err := cluster.Head(ctx); err != nil { // logs in, and learns the cluster's id
		return res, err
	}
	origin := r.Logs[slices.IndexFunc(r.Logs, func(l repository.Log) bool { return l.Timeline == p.Timeline })].Cluster
	if origin != cluster.Cluster() && !o.AcceptOtherCluster {
		return res, fmt.Errorf("the target is from cluster %x, and the endpoints belong to cluster %x; check both, or pass --accept-other-cluster", origin, cluster.Cluster())
	}
	fmt.Fprintf(o.Out, "the target is revision %d of timeline %d (--to-position %d), last changed at %s\n", p.Revision, p.Timeline, p.Position, repository.FormatTime(p.Time))

	j := &job{Options: o, cluster: cluster, end: []byte(clientv3.GetPrefixRangeEnd(o.Prefix)), target: extsort.Sorter{Dir: os.TempDir()},
		opsMax: batchOpsMax, granted: map[int64]bool{}}
	defer func() { err = errors.Join(err, j.target.Close()) }()
	if err := j.readTarget(ctx, r, p); err != nil {
		return res, err
	}
	counts, newest, err := j.plan(ctx)
	if err != nil {
		return res, err
	}
	if j.keys == 0 && len(counts) == 0 {
		return res, fmt.Errorf("no key has the prefix %q, at the target or now", o.Prefix)
	}
	res = Result{Revision: p.Revision, Position: p.Position, Create: counts[verbCreate], Update: counts[verbUpdate], Delete: counts[verbDelete]}
	_, err = fmt.Fprintf(o.Out, "%q had %d keys then: %d to create, %d to update, %d to delete\n", o.Prefix, j.keys, res.Create, res.Update, res.Delete)
	if newest > r.Newest() {
		fmt.Fprintf(o.Out, "warning: the repository ends at revision %d, and lacks some of the values that the restore overwrites\n", r.Newest())
	}
	if err != nil || o.DryRun || len(counts) == 0 {
		return res, err
	}

	if !o.Yes {
		fmt.Fprint(o.Log, `Stop the prefix's clients first. Type "yes" to continue: `)
		if !o.Confirm() {
			return res, errors.New("not confirmed; nothing was changed (--yes skips the question)")
		}
	}
	if res.UndoRevision, err = cluster.Head(ctx); err != nil {
		return res, err
	}
	fmt.Fprintf(o.Out, "to undo this, restore with --to-revision %d once the backup has that revision\n", res.UndoRevision)
	if err = j.apply(ctx); err == nil {
		res.Expired, err = j.verify(ctx)
	}
	if err != nil {
		return res, fmt.Errorf("%w; the prefix may be partly restored: to finish, run again with --to-position %d in place of the target", err, p.Position)
	}
	if res.Expired > 0 {
		fmt.Fprintf(o.Out, "warning: %d keys have ended with their leases since; run the restore again if they are needed\n", res.Expired)
	}
	_, err = fmt.Fprintf(o.Out, "restored and verified %q\n", o.Prefix)
	return res, err
}

func (j *job) readTarget(ctx context.Context, r *repository.Reader, p repository.Point) (err error) {
	span := mvcc.Span{Start: []byte(j.Prefix)}
	if string(j.end) != "\x00" { // etcd's notation for no upper bound
		span.End = j.end
	}
	report, finish := j.Progress(j.Log, "reading the repository")
	defer finish()
	j.ttls, err = restore.ReadSpan(ctx, r, p, span, &j.target, report)
	return err
}
