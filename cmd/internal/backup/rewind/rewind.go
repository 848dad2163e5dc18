// Package rewind returns some keys of a running cluster to a point of a continuous backup (J13 to J18). It is an ordinary
// client: it reads the point's keys into a sorted file, and joins that with the cluster's keys in several passes.
package rewind

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/dustin/go-humanize/english"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/keyset"
	"braid/internal/extsort"
	"braid/mvcc"
)

// Options say what to restore. Out receives the plan, and Log the progress and the question that Confirm waits for.
type Options struct {
	// Either Prefix or Keys selects the keys.
	Prefix                           string
	Keys                             keyset.Set
	OnlyMissing, Undo                bool
	UndoFile                         string
	Target                           repository.Target
	DryRun, Yes, AcceptOtherCluster  bool
	IncludeSiblings, ExcludeSiblings bool
	AcceptLowerRevision              bool
	ListQuotas                       func(context.Context, *grpc.ClientConn) (Quotas, error)
	Out, Log                         io.Writer
	Confirm                          func() bool
	Progress                         func(log io.Writer, step string) (report func(done, total int64), finish func())

	keyFlags keyset.Flags
}

// Result names the target, and counts the differences that were found before the first write.
type Result struct {
	Revision mvcc.Revision       `json:"revision,omitempty"`
	Position repository.Position `json:"position,omitempty"`
	Counts
	Children []Child `json:"children,omitempty"`
	// UndoRevision is the cluster's just before this run's first write. Expired counts restored keys whose leases have ended.
	UndoRevision mvcc.Revision `json:"undoRevision,omitempty"`
	Expired      int64         `json:"expired"`
	// Overwritten counts the changes that clients made after the plan. Overwrites has the first of them.
	Overwritten int64       `json:"overwritten"`
	Overwrites  []Overwrite `json:"overwrites,omitempty"`
	*Outcome
}

// Run restores the selected keys. After an error, some of the changes may have been made, and it can be run again.
func Run(ctx context.Context, r *repository.Reader, cluster *changes.Source, o Options) (res Result, err error) {
	p, err := r.Resolve(ctx, o.Target)
	if err != nil {
		return res, err
	}
	head, err := cluster.Head(ctx) // logs in, and learns the cluster's id
	if err != nil {
		return res, err
	}
	origin := r.Logs[slices.IndexFunc(r.Logs, func(l repository.Log) bool { return l.Timeline == p.Timeline })].Cluster
	if origin != cluster.Cluster() && !o.AcceptOtherCluster {
		return res, failure.Invalid.Errorf("the target is from cluster %x, and the endpoints belong to cluster %x; check both, or pass --accept-other-cluster", origin, cluster.Cluster())
	}
	fmt.Fprintf(o.Out, "the target is revision %d of timeline %d (--to-position %d), last changed at %s\n", p.Revision, p.Timeline, p.Position, repository.FormatTime(p.Time))

	j := newJob(o, cluster, r, p, origin == cluster.Cluster() && p.Timeline == r.Last().Timeline)
	plan := newPlan()
	defer func() { err = errors.Join(err, j.target.Close(), plan.close()) }()
	if err := j.readTarget(ctx, r, p); err != nil {
		return res, err
	}
	if err := j.makePlan(ctx, plan); err != nil {
		return res, err
	}
	res = Result{Revision: p.Revision, Position: p.Position, Counts: plan.Counts, Children: plan.children}
	if o.OnlyMissing {
		res.Outcome = &Outcome{LeaseEnded: plan.skipped}
	}
	if err := j.present(plan); err != nil || plan.Counts == (Counts{}) {
		return res, err
	}
	if plan.newest > r.Newest() {
		fmt.Fprintf(o.Out, "warning: the repository ends at revision %d, and lacks some of the values that the restore overwrites\n", r.Newest())
	}
	if err := o.checkRevision(head, r.Catalog, p); err != nil {
		return res, err
	}
	if err := j.approve(ctx, plan); err != nil {
		return res, fmt.Errorf("%w; nothing was changed", err)
	}
	if o.DryRun {
		return res, nil
	}
	if o.OnlyMissing {
		err = j.createMissing(ctx, plan, &res)
	} else {
		err = j.execute(ctx, plan, &res)
	}
	return res, err
}

// present prints a plan. Patterns and names that select nothing may be mistyped.
func (j *job) present(p *plan) error {
	when := "at the target or now"
	if j.OnlyMissing {
		when = "at the target"
	}
	switch {
	case j.keys == 0 && p.Counts == (Counts{}) && j.Prefix != "":
		return failure.NotFound.Errorf("no key has the prefix %s, %s", j.Keys, when)
	case j.keys == 0 && p.Counts == (Counts{}):
		return failure.NotFound.Errorf("no key matches %s, %s", j.Keys, when)
	case j.Prefix == "" && !p.unmatched.Empty():
		fmt.Fprintf(j.Out, "warning: no key matches %s, %s\n", p.unmatched, when)
	}
	if p.skipped > 0 {
		fmt.Fprintf(j.Out, "skipping %s whose lease has ended\n", countKeys(p.skipped))
	}
	return p.print(j.Out, fmt.Sprintf("%s had %s then", j.Keys, countKeys(j.keys)))
}

// checkRevision refuses a cluster that is behind the target's timeline (J16). Only a compaction would end the watches that
// the keys' clients resume at its future revisions, and that would end other tenants' watches too.
func (o *Options) checkRevision(head mvcc.Revision, c *repository.Catalog, p repository.Point) error {
	seen := p.Revision
	for _, l := range c.Logs {
		if l.Timeline == p.Timeline {
			seen = max(seen, l.Tip.Cursor.Revision)
		}
	}
	if head >= seen || o.AcceptLowerRevision {
		return nil
	}
	return fmt.Errorf("the cluster is at revision %d, and the keys' clients may have seen revision %d, so their watches would miss changes without an error; "+
		"restart all of them, so that they forget their revisions, and pass --accept-lower-revision; nothing was changed", head, seen)
}

func newJob(o Options, cluster *changes.Source, r *repository.Reader, p repository.Point, sameHistory bool) *job {
	o.Keys.Prefix = []byte(o.Prefix)
	j := &job{
		// An undo file may list a key once for each run.
		Options: o, cluster: cluster, target: extsort.Sorter{Dir: os.TempDir(), LastOnly: true}, opsMax: batchOpsMax,
		scope:      newScope(o),
		overwrites: overwrites{out: o.Out, pending: map[string]int64{}},
		leases: leases{
			point: p, sameHistory: sameHistory, out: o.Out,
			accepted: map[int64]leaseUse{}, replaced: map[int64]bool{}, ready: map[int64]bool{},
		},
	}
	j.leases.selects = func(key []byte) bool { return j.Keys.Contains(key) && !j.scope.excludes(key) }
	j.survivors = survivors{leases: &j.leases, repository: r, verdicts: map[int64]bool{}}
	j.survivors.progress = func() (func(done, total int64), func()) { return o.Progress(o.Log, "checking leases") }
	return j
}

// approve checks that a plan can be carried out, and asks the operator unless this is a dry run.
func (j *job) approve(ctx context.Context, p *plan) error {
	if j.Prefix != "" && !j.IncludeSiblings {
		if err := j.scope.confine(); err != nil {
			return err
		}
	}
	if err := j.checkCluster(ctx, p); err != nil {
		return err
	}
	if j.DryRun || j.Yes {
		return nil
	}
	if err := j.confirm(); err != nil {
		return err
	}
	return j.checkCluster(ctx, p) // the question may have waited for long
}

func (j *job) confirm() error {
	if j.Yes {
		return nil
	}
	if j.replaces() {
		fmt.Fprint(j.Log, "Stop the keys' clients first. ")
	}
	fmt.Fprint(j.Log, `Type "yes" to continue: `)
	if !j.Confirm() {
		return errors.New("not confirmed (--yes skips the question)")
	}
	return nil
}

// checkCluster checks a plan against the cluster's space, leases and request limit as they are now.
func (j *job) checkCluster(ctx context.Context, p *plan) error {
	if err := j.checkSpace(ctx, p); err != nil {
		return err
	}
	if j.OnlyMissing { // it grants no lease
		return j.checkRequestSize(ctx, p)
	}
	report, finish := j.Progress(j.Log, "checking leases")
	defer finish()
	if err := j.leases.check(ctx, j.cluster, p.leases, report); err != nil {
		return fmt.Errorf("failed to check the leases: %w", err)
	}
	return j.checkRequestSize(ctx, p) // the leases' ids count
}

// execute carries out a plan, and completes its result.
func (j *job) execute(ctx context.Context, p *plan, res *Result) (err error) {
	res.UndoRevision, err = j.cluster.Head(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(j.Out, "to undo this, restore with --to-revision %d once the backup has that revision\n", res.UndoRevision)
	fmt.Fprintln(j.Out, "that is the state before this run: if an earlier run was interrupted, it is partly restored, and only the first run's target undoes both")
	j.confirmed = p
	err = j.apply(ctx)
	if err == nil {
		res.Expired, err = j.verify(ctx)
	}
	res.Overwritten, res.Overwrites = j.overwrites.count, j.overwrites.listed
	if err != nil {
		return fmt.Errorf("%w; the keys may be partly restored: to finish, run again with --to-position %d in place of the target; "+
			"if this was the first run, keep --to-revision %d as the way to undo it", err, res.Position, res.UndoRevision)
	}
	if res.Overwritten > 0 {
		fmt.Fprintf(j.Out, "warning: overwrote %d changes that the counts leave out, and that the undo target may lack\n", res.Overwritten)
	}
	if res.Expired > 0 {
		fmt.Fprintf(j.Out, "warning: %d %s since; run the restore again if necessary\n", res.Expired,
			english.PluralWord(int(res.Expired), "key has ended with its lease", "keys have ended with their leases"))
	}
	_, err = fmt.Fprintf(j.Out, "restored and verified %s\n", j.Keys)
	return err
}

func (j *job) readTarget(ctx context.Context, r *repository.Reader, p repository.Point) (err error) {
	report, finish := j.Progress(j.Log, "reading the repository")
	defer finish()
	j.leases.ttls, err = restore.ReadKeys(ctx, r, p, j.Keys, &j.target, report)
	return err
}
