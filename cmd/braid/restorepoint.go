package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/backup/rewind"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/tools/cli"
	"braid/mvcc"
)

// pointFlags choose what to restore from the repository of a continuous backup.
type pointFlags struct {
	set    *pflag.FlagSet
	target repository.Target
	time   string
	// relative says that the time was given as a duration before now.
	relative bool
	list     bool
	output   string
	// restored describes the point once it has been restored.
	restored *restoredPoint
}

func (f *pointFlags) register(cmd *cobra.Command, o *restore.Options) {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.BoolVar(&f.list, "list", false, "show what a repository can restore instead; needs no key")
	fs.Int64Var((*int64)(&f.target.Revision), "to-revision", 0, "restore a repository to this revision")
	fs.StringVar(&f.time, "to-time", "", "restore a repository to this time, such as 2026-03-01T14:30:00Z or \"10m ago\"")
	fs.Int64Var((*int64)(&f.target.Position), "to-position", 0, "restore a repository to the exact point that another member's restore printed")
	fs.IntVar(&f.target.Timeline, "timeline", 0, "timeline of the target, if a repository has it on several")
	fs.Int64Var((*int64)(&f.target.Full), "from-full", 0, "revision of the full backup to start from (default: the newest before the target)")
	fs.BoolVar(&o.AcceptUnknownUsers, "accept-unknown-users", false, "restore a target whose users are unknown, although that may admit clients that the source refused")
	f.set = fs
	cli.OutputFlag(cmd.Flags(), &f.output)
	cmd.Flags().AddFlagSet(fs)
}

// given returns the name of one of the flags that was set, if any.
func (f *pointFlags) given() (name string) {
	f.set.VisitAll(func(fl *pflag.Flag) {
		if fl.Changed && name == "" {
			name = fl.Name
		}
	})
	return name
}

func (f *pointFlags) targets() (n int) {
	for _, name := range []string{"to-revision", "to-time", "to-position"} {
		if f.set.Changed(name) {
			n++
		}
	}
	return n
}

func (f *pointFlags) parse(o *restore.Options) (err error) {
	for _, name := range []string{"to-revision", "to-position", "timeline", "from-full"} {
		if text := f.set.Lookup(name).Value.String(); f.set.Changed(name) && (text == "0" || strings.HasPrefix(text, "-")) {
			return fmt.Errorf("--%s must be at least 1", name)
		}
	}
	switch {
	case f.targets() > 1 || f.targets() == 1 && f.list:
		return errors.New("--to-revision, --to-time, --to-position and --list exclude each other")
	case f.list && (f.target != repository.Target{} || o.KeepRevision):
		return errors.New("--list shows all timelines, and takes no --timeline, --from-full or --keep-revision")
	case f.set.Changed("to-time"):
		if f.target.Time, f.relative, err = notation.ParseTime(f.time, time.Now()); err != nil {
			return fmt.Errorf("--to-time=%q: %w", f.time, err)
		}
	}
	return nil
}

// openRepository returns nil if a destination holds something else, or nothing.
func openRepository(ctx context.Context, dest destination) (*repository.Reader, error) {
	if info, err := os.Stat(dest.dir); dest.dir != "" && (err != nil || !info.IsDir()) {
		return nil, nil // reading it as a file reports the error
	}
	r, err := repository.Open(ctx, dest.store, dest.keys)
	if errors.Is(err, repository.ErrEmpty) || errors.Is(err, repository.ErrNotRepository) {
		return nil, nil
	}
	return r, err
}

// restore restores the target, and says how to restore the same on other members.
func (f *pointFlags) restore(ctx context.Context, out io.Writer, r *repository.Reader, dir string, o restore.Options) (*restore.Result, error) {
	if f.relative {
		at := repository.FormatTime(f.target.Time)
		if o.Cluster != nil && len(o.Cluster.Founders) > 1 {
			return nil, &config.UsageError{Msg: fmt.Sprintf("all members need the same target, and %q would differ on each; pass: --to-time %s", f.time, at)}
		}
		fmt.Fprintf(out, "--to-time %q is %s\n", f.time, at)
	}
	p, err := r.Resolve(ctx, f.target)
	if err != nil {
		return nil, err
	}
	same := fmt.Sprintf("--to-position %d --from-full %d", p.Position, p.Full.Revision)
	if o.KeepRevision {
		same += " --keep-revision"
	} else if o.Bump > 0 {
		same += fmt.Sprintf(" --bump-revision %d", o.Bump)
	}
	if o.AcceptUnknownUsers {
		same += " --accept-unknown-users"
	}
	if f.targets() == 0 && o.Cluster != nil && len(o.Cluster.Founders) > 1 {
		return nil, &config.UsageError{Msg: fmt.Sprintf("all members need the same target, and the repository may grow; for its newest state, revision %d, pass: %s", p.Revision, same)}
	}
	fmt.Fprintf(out, "restoring revision %d of timeline %d, last changed at %s\n", p.Revision, p.Timeline, repository.FormatTime(p.Time))
	res, err := restore.RunPoint(ctx, r, p, dir, o)
	if err == nil {
		f.restored = &restoredPoint{p.Revision, p.Timeline, p.Time.UTC(), f.target.Time.UTC(), strings.Fields(same)}
		fmt.Fprintf(out, "to restore exactly this on other members, leave out the target and pass: %s\n", same)
	}
	return res, err
}

// restoreOnline changes a running cluster, by a repository or an undo file.
func (f *pointFlags) restoreOnline(ctx context.Context, cmd *cobra.Command, client *clientFlags, source string, r *repository.Reader, o rewind.Options) error {
	cluster, err := client.openSource()
	if err != nil {
		return err
	}
	defer cluster.Close()
	printResult := reserveStdout[rewind.Result](cmd, f.output)
	o.Target, o.Out, o.Log, o.Progress = f.target, cmd.OutOrStdout(), cmd.ErrOrStderr(), showProgress
	o.Confirm = func() bool { return readsYes(ctx, cmd.InOrStdin()) }
	o.ListQuotas = listQuotas
	var res rewind.Result
	if o.Undo {
		res, err = rewind.Undo(ctx, source, cluster, o)
	} else {
		res, err = rewind.Run(ctx, r, cluster, o)
	}
	if err != nil {
		return fmt.Errorf("%w%s", explainRestore(err, "", os.TempDir()), loginHint(err))
	}
	return printResult(res)
}

func listQuotas(ctx context.Context, conn *grpc.ClientConn) (rewind.Quotas, error) {
	list, err := limit.List(ctx, conn)
	if status.Code(err) == codes.Unimplemented { // etcd, or a release without limits
		return nil, nil
	}
	return list.Quotas(), err
}

type restoredPoint struct {
	Revision mvcc.Revision `json:"revision"`
	Timeline int           `json:"timeline"`
	Time     time.Time     `json:"time"`
	ToTime   time.Time     `json:"toTime,omitzero"`
	// Flags restore exactly the same on other members.
	Flags []string `json:"flags"`
}

func printPoints(out io.Writer, format string, c *repository.Catalog) error {
	if format == "json" {
		return printJSON(out, c.List())
	}
	return c.List().Print(out, table)
}
