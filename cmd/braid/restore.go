package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/backup/rewind"
	"braid/cmd/internal/backup/toetcd"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/usageview"
	"braid/cmd/internal/tools/cli"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func restoreCommand() *cobra.Command {
	o := restore.Options{Logger: zap.NewNop()}
	var dir string
	var markCompacted bool
	var d destinationFlags
	var point pointFlags
	var online rewind.Options
	var snapshot toetcd.Options
	var client clientFlags
	member := memberFlags()
	c := &cobra.Command{Use: "restore FILE|DEST", Short: "make a data directory from a snapshot file, a backup, or a point in a continuous backup; or an etcd snapshot; or restore some keys in a running cluster", Args: exactArgs(1),
		Long: `Make a data directory from a file written by "etcdctl snapshot save", of etcd or Braid, or from a directory
or s3://BUCKET/PREFIX written by "braid backup".

Restore the same source on every founding member, with the same flags apart from the member's own name, URLs and
directory. Then start the members. Keys keep their revisions, versions and leases; users and roles are restored.
A backup also restores the region boundaries that an operator chose.

With --initial-cluster, the directory records the members. If there are more of them than --region-replicas (without
it, more than five and than the source's number), a member receives only its share of a backup.
Without --initial-cluster, every member receives all keys, and the flags of the first start define the cluster.

From the repository of a continuous backup, it restores the newest state, or that of --to-revision or --to-time.

Clients may have seen later writes. So the cluster raises its revision at its first start and compacts there, and
the restored leases run out without renewals. For a migration that loses no write, pass --keep-revision.

With --prefix, or with --match and --key, it makes no directory. It returns those keys to the target in a running
cluster, and deletes newer ones. With --only-missing, it only creates those that no longer exist, so their clients may run.

With --etcd-snapshot, it writes a backup or a target as a snapshot file for etcd 3.5 to 3.7, with the same revision, all leases and
users, and no history. It needs no cluster, and free space for twice the file. --include-prefix and --exclude-prefix
divide the keys among several files.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.Bump < 0 {
				return &config.UsageError{Msg: fmt.Sprintf("--bump-revision=%d: revisions cannot go back", o.Bump)}
			}
			if o.KeepRevision && (o.Bump != 0 || markCompacted) {
				return &config.UsageError{Msg: "--keep-revision excludes --bump-revision and --mark-compacted"}
			}
			dir = cmp.Or(dir, member.Lookup("name").Value.String()+".braid")
			err := applyMemberFlags(member, dir, &o)
			if err == nil {
				err = cmp.Or(snapshot.Parse(cmd.Flags(), usageview.ParsePrefix), online.Parse(cmd, usageview.ParsePrefix), point.parse(&o))
			}
			if err == nil && online.Online() {
				err = cmp.Or(client.environment(cmd.PersistentFlags()), client.identify(cmd))
			}
			if err != nil {
				return &config.UsageError{Msg: config.OneLine(err)}
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			if online.Undo {
				return point.restoreOnline(ctx, cmd, &client, args[0], nil, online)
			}
			source, err := d.open(args[0])
			if err != nil {
				return err
			}
			repo, err := openRepository(ctx, source)
			switch {
			case err != nil:
				return explainRestore(err, args[0], dir)
			case repo == nil && point.given() != "":
				return failure.NotFound.Errorf(`--%s needs a repository of "braid backup --continuous", and there is none at %s`, point.given(), args[0])
			case point.list:
				return printPoints(cmd.OutOrStdout(), point.output, repo.Catalog)
			case snapshot.File != "":
				return point.restoreSnapshot(ctx, cmd, source, repo, &snapshot, o)
			case online.Online():
				return point.restoreOnline(ctx, cmd, &client, args[0], repo, online)
			}
			printResult := reserveStdout[restoreJSON](cmd, point.output)
			var finish func()
			o.Progress, finish = showProgress(cmd.ErrOrStderr(), "restoring")
			var r *restore.Result
			if repo != nil {
				r, err = point.restore(ctx, cmd.OutOrStdout(), repo, dir, o)
			} else {
				r, err = restoreBackup(ctx, source, dir, o)
			}
			finish()
			if err != nil {
				return explainRestore(err, args[0], dir)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "restored revision %d with %s, %s and %s into %s in %v\n", r.Revision,
				doctor.Count(int(r.Keys), "key"), doctor.Count(int(r.Versions), "version"), doctor.Count(int(r.Leases), "lease"), dir, r.Took.Round(time.Millisecond))
			if r.RaiseAbove > 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "the cluster will raise the revision and compact there when it first starts, so that watchers list again")
			}
			if r.LeasesRetired && r.Leases > 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "the leases cannot be renewed, and will run out, so that the holders of locks notice the restore")
			}
			if r.Replicas > 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "this member holds %d of %d ranges\n", r.Ranges, len(r.SplitKeys)+1)
			}
			fmt.Fprintln(cmd.OutOrStdout(), describeReplicas(r))
			for _, warning := range r.Warnings {
				fmt.Fprintln(cmd.OutOrStdout(), "warning:", warning)
			}
			return printResult(restoreJSON{DataDir: dir, Revision: int64(r.Revision), Keys: r.Keys, Versions: r.Versions, Leases: r.Leases,
				RaisesRevision: r.RaiseAbove > 0, LeasesRenewable: !r.LeasesRetired, RegionReplicas: cmp.Or(r.Replicas, r.RegionReplicas),
				UnknownLeases: r.UnknownLeases, Ranges: r.Ranges, TotalRanges: len(r.SplitKeys) + 1, Point: point.restored, Warnings: r.Warnings})
		}}
	f := c.Flags()
	f.StringVar(&dir, "data-dir", "", "directory to make; it must not exist, or be empty (default <name>.braid)")
	f.Int64Var(&o.Bump, "bump-revision", 0, "raise the revision by at least this amount; it never starts lower than by default")
	f.BoolVar(&markCompacted, "mark-compacted", false, "accepted for compatibility with etcdutl: every restore without --keep-revision compacts")
	f.BoolVar(&o.KeepRevision, "keep-revision", false, "keep the revision and the history, and let clients renew their leases; only if no client has seen a later write")
	f.BoolVar(&o.SkipHash, "skip-hash-check", false, "accept a file without a checksum, such as etcd's member/snap/db")
	f.String("wal-dir", "", "ignored: the WAL is created at the first start, so pass this flag there")
	f.Uint64("initial-memory-map-size", 0, "ignored; accepted for compatibility with etcdutl")
	f.AddFlagSet(member)
	d.register(c)
	point.register(c, &o)
	client.register(c)
	online.Register(c)
	snapshot.Register(f)
	cli.RefuseRepeats(f, "etcd-snapshot", "write each file with a command of its own")
	cli.RefuseRepeats(f, "prefix", "select several prefixes with --match")
	return c
}

type restoreJSON struct {
	DataDir         string         `json:"dataDir"`
	Revision        int64          `json:"revision"`
	Keys            int64          `json:"keys"`
	Versions        int64          `json:"versions"`
	Leases          int64          `json:"leases"`
	UnknownLeases   int64          `json:"leasesWithUnknownTTL"`
	Ranges          int            `json:"ranges"` // that this member holds
	TotalRanges     int            `json:"totalRanges"`
	RaisesRevision  bool           `json:"raisesRevision"` // at the first start
	LeasesRenewable bool           `json:"leasesRenewable"`
	RegionReplicas  int            `json:"regionReplicas,omitempty"` // absent if the nodes' flags decide
	Point           *restoredPoint `json:"point,omitempty"`
	Warnings        []string       `json:"warnings,omitempty"`
}

// restoreBackup restores a one-off backup or a snapshot file.
func restoreBackup(ctx context.Context, source destination, dir string, o restore.Options) (*restore.Result, error) {
	if info, err := os.Stat(source.dir); source.dir != "" && (err != nil || !info.IsDir()) {
		if err == nil && source.keys.Encrypts() {
			return nil, fmt.Errorf("%s is a file, and --identity-file applies only to backups", source.dir)
		}
		return restore.Run(ctx, source.dir, dir, o)
	}
	b, err := backup.OpenIn(ctx, source.store, source.keys)
	if err != nil {
		return nil, err
	}
	return restore.RunBackup(ctx, b, dir, o)
}

// explainRestore names causes that would otherwise read as damage in the source.
func explainRestore(err error, source, dir string) error {
	switch {
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("restore cancelled: %w", err)
	case errors.Is(err, repository.ErrAmbiguous):
		return failure.Invalid.Errorf("%w; choose with --timeline or --to-position", err)
	case errors.Is(err, repository.ErrNoPoint):
		return failure.NotFound.Errorf("%w (--list shows what can be restored)", err)
	case errors.Is(err, restore.ErrUnknownUsers):
		return fmt.Errorf("%w; let the backup read them, name an earlier target, or pass --accept-unknown-users and check the users before clients can connect", err)
	case errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("not enough disk space to restore into %s: %w", dir, err)
	case filepath.Base(source) == "manifest.json" || filepath.Ext(source) == ".zst":
		if _, openErr := backup.Open(filepath.Dir(source)); openErr == nil {
			return fmt.Errorf("%s is one file of a backup: restore the directory %s", source, filepath.Dir(source))
		}
	}
	return explainKeys(err)
}

// memberFlags returns the node's flags that describe a restored member.
func memberFlags() *pflag.FlagSet {
	f, defaults := pflag.NewFlagSet("", pflag.ContinueOnError), config.Default()
	f.String("name", defaults.Name, "name of this member")
	f.String("initial-cluster", "", "founding members of the new cluster: NAME=PEER-URL,...")
	f.String("initial-cluster-token", defaults.InitialClusterToken, "token of the new cluster")
	f.String("initial-advertise-peer-urls", "", "peer URLs of this member (default: its URLs in --initial-cluster)")
	f.Int("region-replicas", 0, "replicas of each region: 3, 5 or 7 (default: the source's number, or else 5)")
	f.String("region-split-keys", "", "region boundaries to add, written as for a node: KEY[,KEY...]")
	f.Bool("single-group", false, "restore all ranges, for a cluster that will start with --single-group")
	return f
}

func describeReplicas(r *restore.Result) string {
	switch {
	case r.RegionReplicas == 0 && r.Replicas > 0:
		return fmt.Sprintf("the source does not record its number of replicas per region; assuming %d, which --region-replicas changes", r.Replicas)
	case r.RegionReplicas == 0:
		return fmt.Sprintf("the source does not record its number of replicas per region; assuming %d, unless the nodes start with --region-replicas", config.Default().RegionReplicas)
	case r.Replicas > 0:
		return fmt.Sprintf("the cluster will have %d replicas per region", r.Replicas)
	}
	return fmt.Sprintf("the cluster will have %d replicas per region, unless the nodes start with --region-replicas", r.RegionReplicas)
}

// applyMemberFlags parses the flags as a node on dir does.
func applyMemberFlags(flags *pflag.FlagSet, dir string, o *restore.Options) error {
	args := []string{"--data-dir=" + dir}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			args = append(args, "--"+f.Name+"="+f.Value.String())
		}
	})
	parsed, err := config.Parse(args, nil)
	if err != nil {
		return err
	}
	cfg := parsed.Config
	if o.SplitKeys = cfg.SplitKeys; cfg.SingleGroup && len(o.SplitKeys) > 0 {
		return errors.New("--single-group and --region-split-keys exclude each other: one group holds all keys")
	}
	o.SingleGroup = cfg.SingleGroup
	if cfg.RegionReplicasGiven {
		o.Replicas = cfg.RegionReplicas
	}
	if !flags.Changed("initial-cluster") {
		if !slices.Contains([]int{3, 5, 7}, cfg.RegionReplicas) {
			return fmt.Errorf("--region-replicas must be 3, 5 or 7, not %d", cfg.RegionReplicas)
		}
		return nil
	}
	if own, listed := cfg.InitialCluster[cfg.Name]; listed && !flags.Changed("initial-advertise-peer-urls") {
		cfg.InitialAdvertisePeerURLs = own
	}
	if err := cfg.Validate(); err != nil {
		return err
	}
	o.Cluster = &datadir.InitialCluster{ID: cfg.ClusterID(), Self: raftid.StoreID(cfg.MemberID())}
	for _, m := range cfg.Members() {
		o.Cluster.Founders = append(o.Cluster.Founders, pdpb.Store{ID: raftid.StoreID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return nil
}
