package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/member/peering"
)

func recoverCommand() *cobra.Command {
	var o recovery.Options
	var losses lossFlag
	var dryRun, yes bool
	online := onlineRecovery{}
	c := &cobra.Command{Use: "recover {--lost MEMBER,... | --data-dir DIR}", Short: "recover from a lost quorum, online with --lost or offline with --data-dir",
		Args: func(cmd *cobra.Command, args []string) error { return exactArgs(0)(cmd, losses.takeValues(args)) },
		Long: `Recover from the loss of most replicas of a region, or of the placement group. The command shows what would be
lost, and asks before it changes anything.

With --lost, the cluster keeps running, and its placement group must have a quorum. Each region without a quorum
continues from a surviving replica, and the named members are removed for good. If that would lose acknowledged
writes, nothing changes without --accept-loss. It is safe to interrupt and repeat the command.

With --data-dir, stop all members first. The member in --data-dir becomes a one-member cluster; the directories in
--from are only read. The new cluster holds the keys at the highest revision through which all regions are complete,
with leases, users and roles. Quarantined engines are read too, and damaged replicas are left out. The old files are
kept in a folder of --data-dir.

With --to-backup as well, that state is written as a backup, and all data directories are only read. "braid restore"
then gives each member of a new cluster its share, so that none needs room for all keys.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f := cmd.Flags(); f.Changed("lost") {
				if f.Changed("data-dir") || f.Changed("from") || f.Changed("to-backup") {
					return &config.UsageError{Msg: "--lost recovers a running cluster, and cannot be combined with --data-dir, --from or --to-backup"}
				}
				online.accept, online.dryRun, online.yes = losses, dryRun, yes
				return online.run(cmd)
			}
			switch {
			case o.Dir == "":
				return &config.UsageError{Msg: "--data-dir is required, or --lost to recover a running cluster"}
			case o.Backup == "" && cmd.Flags().Changed("to-backup"):
				return &config.UsageError{Msg: "--to-backup needs a directory"}
			case losses.bare > 0:
				return &config.UsageError{Msg: "with --data-dir, --accept-loss needs the ids of regions"}
			}
			o.AcceptLoss = losses.regions
			o.Progress = recovery.Throttle(func(stage string, done, total int64) {
				if total > 0 {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s: %d of %d\n", stage, done, total)
				} else {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s: %d so far\n", stage, done)
				}
			})
			printResult, report := reserveStdout[offlineReport](cmd, online.client.output), offlineReport{DryRun: dryRun}
			if err := runRecover(cmd, o, &report, yes); err != nil {
				return err
			}
			return printResult(report)
		}}
	online.client.register(c)
	f := c.Flags()
	f.StringSliceVar(&online.lost, "lost", nil, "names or ids of the members that are gone for good")
	f.StringVar(&o.Dir, "data-dir", "", "data directory of the member that remains; with --to-backup, of any survivor")
	f.StringArrayVar(&o.From, "from", nil, "data directory of another survivor, or a copy of it; may be repeated")
	f.StringVar(&o.Backup, "to-backup", "", "write the recovered state as a backup to this absent or empty directory, and change no data directory")
	f.VarPF(&losses, "accept-loss", "", "with --lost, accept the reported loss, or only that of these regions; with --data-dir, drop these regions if they are missing, damaged or behind").NoOptDefVal = allLosses
	f.BoolVar(&dryRun, "dry-run", false, "show what would be kept and lost, and change nothing")
	f.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return c
}

// offlineReport is the JSON output of an offline recovery. It has no plan if there was nothing to do.
type offlineReport struct {
	DryRun    bool         `json:"dryRun"`
	Recovered bool         `json:"recovered"` // the data directory starts as a one-member cluster
	Backup    string       `json:"backup,omitempty"`
	OldFiles  string       `json:"oldFiles,omitempty"`
	Plan      *offlinePlan `json:"plan,omitempty"`
	// RespondingQuorum lists the other members that respond, if they are a quorum.
	RespondingQuorum []memberJSON `json:"respondingQuorum,omitempty"`
}

type offlinePlan struct {
	ClusterID     string       `json:"clusterID"`
	Revision      int64        `json:"revision"`
	Newest        int64        `json:"newestRevision"`
	FirstRevision int64        `json:"firstRevision"`
	Keys          int64        `json:"keys"`
	Leases        int64        `json:"leases"`
	Member        memberJSON   `json:"member,omitzero"`
	Removed       []memberJSON `json:"removedMembers,omitempty"`
	Damaged       []string     `json:"damaged,omitempty"`
	Losses        []string     `json:"losses"`
}

func (r *offlineReport) describe(p *recovery.Plan) {
	r.Plan = &offlinePlan{ClusterID: hexID(p.ClusterID), Revision: int64(p.Revision), Newest: int64(p.Newest), FirstRevision: int64(p.FirstRevision),
		Keys: p.Keys, Leases: p.Leases, Damaged: p.Damaged, Losses: p.Losses()}
	if !p.ToBackup {
		r.Plan.Member = newMemberJSON(uint64(p.Member.ID), p.Member.Name)
		for _, m := range p.Removed {
			r.Plan.Removed = append(r.Plan.Removed, newMemberJSON(uint64(m.ID), m.Name))
		}
	}
}

// warnOfQuorum refuses nothing, because the directory may be a copy for a drill.
func (r *offlineReport) warnOfQuorum(ctx context.Context, out io.Writer, dir string) error {
	id, err := datadir.ReadIdentity(dir)
	if err != nil || id == nil {
		return err
	}
	var names []string
	for _, m := range peering.RespondingQuorum(ctx, id) {
		r.RespondingQuorum = append(r.RespondingQuorum, newMemberJSON(uint64(m.ID), m.Name))
		names = append(names, doctor.Printable(m.Name))
	}
	if len(names) > 0 {
		fmt.Fprintf(out, "WARNING: a quorum of the cluster responds (%s), so it may need no recovery, and may have later writes.\n"+
			"The recovered member will not start at a member's URL while that cluster has a leader. To repair one member, use \"braid store replace\".\n",
			strings.Join(names, ", "))
	}
	return nil
}

func runRecover(cmd *cobra.Command, o recovery.Options, report *offlineReport, yes bool) (err error) {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process, which is safe at any step
	out := cmd.OutOrStdout()
	if _, err := os.Stat(o.Dir); err != nil { // Lock would create it
		return err
	}
	lock, err := datadir.Lock(o.Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	switch committed, err := recovery.Committed(o.Dir); {
	case err != nil:
		return err
	case committed && o.Backup != "":
		return fmt.Errorf("no backup was written: an interrupted recovery of %s is already committed; start the member to complete it", o.Dir)
	case committed:
		report.Recovered = true
		fmt.Fprintln(out, "An interrupted recovery is already committed. Start the member to complete it.")
		return nil
	case o.Backup == "":
		if err := recovery.Resume(o.Dir); err != nil {
			return err
		}
	}
	r, err := recovery.Prepare(ctx, o)
	var incomplete *recovery.IncompleteError
	switch {
	case errors.Is(err, recovery.ErrSoleMember):
		fmt.Fprintf(out, "Nothing to do: %v.\n", err)
		return nil
	case errors.As(err, &incomplete):
		return fmt.Errorf("%w\nNothing was changed. Add those members' directories with --from, or drop the ranges with --accept-loss=%s", err, regionList(incomplete.Ranges))
	case err != nil:
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	fmt.Fprintln(out, &r.Plan)
	if o.Backup == "" {
		if err := report.warnOfQuorum(ctx, out, o.Dir); err != nil {
			return err
		}
	}
	if report.describe(&r.Plan); report.DryRun {
		fmt.Fprintln(out, "Dry run: nothing was changed.")
		return nil
	}
	if o.Backup != "" { // nothing is given up yet, so there is no question
		report.Backup = o.Backup
		return saveRecovered(ctx, out, r, o.Backup)
	}
	if !yes {
		fmt.Fprint(out, "Type yes to recover: ")
		if !readsYes(ctx, cmd.InOrStdin()) {
			return errors.New("not confirmed; nothing was changed (--yes skips the question)")
		}
	}
	backup, err := r.Commit(ctx)
	if err != nil {
		return err
	}
	report.Recovered, report.OldFiles = true, backup
	fmt.Fprintf(out, "Recovered. Start the member with its usual flags.\nThe old files are in %s; delete them after checking the data.\n", backup)
	return nil
}

func saveRecovered(ctx context.Context, out io.Writer, r *recovery.Recovery, dir string) error {
	m, err := r.SaveBackup(ctx)
	if err != nil {
		return err
	}
	_, size := m.Size()
	_, err = fmt.Fprintf(out, "Saved the backup in %s (%s, %s). No data directory was changed.\nRun \"braid restore\" with it on every member of the new cluster.\n",
		dir, doctor.Count(len(m.Ranges), "range"), humanize.IBytes(uint64(size)))
	return err
}

func regionList(ranges []recovery.Range) string {
	var ids []string
	for i, r := range ranges {
		if i == 0 || r.Region != ranges[i-1].Region {
			ids = append(ids, fmt.Sprint(uint64(r.Region)))
		}
	}
	return strings.Join(ids, ",")
}

// readsYes reads one line. To ask again on the same input, pass the same *bufio.Reader.
func readsYes(ctx context.Context, in io.Reader) bool {
	answer := make(chan bool, 1)
	go func() { // a read cannot be interrupted; it ends with the process
		line, _ := bufio.NewReader(in).ReadString('\n') // after an error, the line is incomplete or empty
		answer <- strings.TrimSpace(line) == "yes"
	}()
	select {
	case ok := <-answer:
		return ok
	case <-ctx.Done():
		return false
	}
}
