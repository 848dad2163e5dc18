package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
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

// restorePrefix restores the target's keys under a prefix in a running cluster.
func (f *pointFlags) restorePrefix(ctx context.Context, cmd *cobra.Command, client *clientFlags, r *repository.Reader, o rewind.Options) error {
	cluster, err := client.openSource()
	if err != nil {
		return err
	}
	defer cluster.Close()
	printResult := reserveStdout[rewind.Result](cmd, f.output)
	o.Target, o.Out, o.Log, o.Progress = f.target, cmd.OutOrStdout(), cmd.ErrOrStderr(), showProgress
	o.Confirm = func() bool { return readsYes(ctx, cmd.InOrStdin()) }
	o.ListQuotas = listQuotas
	res, err := rewind.Run(ctx, r, cluster, o)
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

// restoreRange is an unbroken range of restore points.
type restoreRange struct {
	Timeline     int           `json:"timeline"`
	ClusterID    string        `json:"clusterID"`
	FromRevision mvcc.Revision `json:"fromRevision"`
	ToRevision   mvcc.Revision `json:"toRevision"`
	FromTime     time.Time     `json:"fromTime"`
	ToTime       time.Time     `json:"toTime"`
	// AfterHole says that revisions are missing between the timeline's previous range and this one.
	AfterHole bool         `json:"afterHole"`
	Fulls     []listedFull `json:"fullBackups"`
}

type listedFull struct {
	Revision mvcc.Revision `json:"revision"`
	Time     time.Time     `json:"time"`
	Keys     int64         `json:"keys"`
	Bytes    int64         `json:"bytes"`
}

func printPoints(out io.Writer, format string, c *repository.Catalog) error {
	ranges := []restoreRange{}
	for _, l := range c.Restorable() {
		// Rounded inwards, so that the printed times are valid targets.
		from, to := l.Fulls[0].Time.Add(time.Millisecond-1).Truncate(time.Millisecond), l.Through().Truncate(time.Millisecond)
		if from.After(to) {
			from = to
		}
		r := restoreRange{Timeline: l.Timeline, ClusterID: fmt.Sprintf("%x", l.Cluster), FromRevision: l.Fulls[0].Revision, ToRevision: l.Tip.Cursor.Revision,
			FromTime: from.UTC(), ToTime: to.UTC(), AfterHole: len(ranges) > 0 && ranges[len(ranges)-1].Timeline == l.Timeline}
		for _, f := range l.Fulls {
			r.Fulls = append(r.Fulls, listedFull{f.Revision, f.Time.UTC(), f.Keys, f.Bytes})
		}
		ranges = append(ranges, r)
	}
	pending := c.Last() == nil || len(c.Last().Fulls) == 0
	usersUnknown := !pending && c.Last().Tip.Users.Outdated
	if format == "json" {
		return printJSON(out, struct {
			Ranges       []restoreRange `json:"ranges"`
			Pending      bool           `json:"awaitsFullBackup"`
			Encrypted    bool           `json:"encrypted"`
			UsersUnknown bool           `json:"usersUnknown"`
		}{ranges, pending, len(c.Recipients) > 0, usersUnknown})
	}
	var rows, fulls [][]string
	for i, r := range ranges {
		timeline := strconv.Itoa(r.Timeline)
		if r.AfterHole {
			rows = append(rows, []string{timeline, "(hole)", "", repository.FormatTime(ranges[i-1].ToTime), repository.FormatTime(r.FromTime)})
		}
		rows = append(rows, []string{timeline, fmt.Sprintf("%d-%d", r.FromRevision, r.ToRevision), r.ClusterID, repository.FormatTime(r.FromTime), repository.FormatTime(r.ToTime)})
		for _, f := range r.Fulls {
			fulls = append(fulls, []string{timeline, fmt.Sprint(f.Revision), repository.FormatTime(f.Time), fmt.Sprint(f.Keys), humanize.IBytes(uint64(f.Bytes))})
		}
	}
	var text strings.Builder
	if len(ranges) > 0 {
		err := table(&text, "TIMELINE REVISIONS CLUSTER FROM TO", rows)
		text.WriteString("\nFull backups:\n")
		if err := errors.Join(err, table(&text, "TIMELINE REVISION COMPLETED KEYS SIZE", fulls)); err != nil {
			return err
		}
	}
	if pending {
		text.WriteString("The newest revisions cannot be restored until a full backup is complete.\n")
	}
	if usersUnknown {
		text.WriteString("The users of the newest revisions are unknown: the source changed them or denied the backup, which has not read them since.\n")
	}
	_, err := io.WriteString(out, text.String())
	return err
}
