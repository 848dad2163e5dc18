package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os/signal"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/server/diagnose/doctor"
)

const (
	rangeBytesMin = 1 << 20
	// backupSilenceMax is long enough for a working node to report its own timeout first.
	backupSilenceMax = 3 * backup.PageTimeout
)

func backupCommand() *cobra.Command {
	var f clientFlags
	var o backup.Options
	var d destinationFlags
	var follow continuousFlags
	var verify, newKey bool
	c := &cobra.Command{Use: "backup DEST", Short: "back up keys, leases and users to a directory or to S3, once or with --continuous", Args: exactArgs(1),
		Long: `Stream the cluster's keys, leases, users and roles at one revision to DEST, which is a directory or
s3://BUCKET/PREFIX and must be absent or empty. Writes and compactions continue meanwhile, and no node needs space for
a copy. "braid restore DEST" reads the result.

To encrypt, make a key with "braid backup --generate-key FILE", and pass the public key that it prints to --encrypt-to.
Verifying and restoring then need --identity-file FILE.

If a node fails, the backup starts over at the next endpoint. --command-timeout bounds only connecting and
authenticating. A failed or cancelled backup is removed; a killed one keeps a file named INCOMPLETE.`,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if err := follow.check(); err != nil {
				return err
			}
			if o.RangeBytes < rangeBytesMin {
				return &config.UsageError{Msg: fmt.Sprintf("--range-bytes must be at least %d", rangeBytesMin)}
			}
			if err := f.environment(cmd.PersistentFlags()); err != nil {
				return err
			}
			if newKey {
				return generateKey(cmd.OutOrStdout(), f.output, args[0])
			}
			dest, err := d.open(args[0])
			if err != nil {
				return err
			}
			o.Keys = dest.keys
			run, doing, done := f.saveBackup, "backing up", "saved"
			if verify {
				run, doing, done = verifyBackup, "verifying", "verified"
			} else if err := f.identify(cmd); err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			if follow.enabled {
				return follow.run(ctx, &f, dest, o.RangeBytes)
			}
			if verify {
				if repo, err := openRepository(ctx, dest); err != nil {
					return err
				} else if repo != nil {
					return verifyRepository(ctx, cmd, repo, f.output)
				}
			} else {
				dest.noteMissingParent(cmd.ErrOrStderr())
			}
			began := time.Now()
			var finish func()
			o.Progress, o.HeldBack, finish = showPacedProgress(cmd.ErrOrStderr(), doing)
			m, err := run(ctx, dest, o)
			finish()
			if err != nil {
				return explainKeys(err)
			}
			return printBackup(cmd.OutOrStdout(), f.output, done, m, time.Since(began))
		}}
	f.register(c)
	d.register(c)
	o.RangeBytes = backup.DefaultRangeBytes
	c.Flags().Var((*config.SizeValue)(&o.RangeBytes), "range-bytes", "uncompressed size limit of a range, which is one file and becomes one region when restored")
	c.Flags().BoolVar(&verify, "verify", false, "check the existing backup in DEST instead; needs no cluster")
	c.Flags().BoolVar(&newKey, "generate-key", false, "write a new private key to the file DEST instead, and print its public key")
	c.MarkFlagsMutuallyExclusive("verify", "generate-key")
	follow.register(c)
	return c
}

func printBackup(out io.Writer, format, verb string, m *backup.Manifest, took time.Duration) error {
	keys, size := m.Size()
	if format == "json" {
		return json.NewEncoder(out).Encode(map[string]int64{
			"revision": m.Revision, "keys": keys, "leases": m.Leases.Records, "ranges": int64(len(m.Ranges)), "bytes": size,
		})
	}
	_, err := fmt.Fprintf(out, "%s revision %d with %s and %s (%s, %s) in %v\n",
		verb, m.Revision, doctor.Count(int(keys), "key"), doctor.Count(int(m.Leases.Records), "lease"),
		doctor.Count(len(m.Ranges), "range"), humanize.IBytes(uint64(size)), took.Round(time.Millisecond))
	return err
}

func verifyBackup(ctx context.Context, dest destination, o backup.Options) (*backup.Manifest, error) {
	r, err := backup.OpenIn(ctx, dest.store, dest.keys)
	if errors.Is(err, syscall.ENOTDIR) {
		return nil, fmt.Errorf(`%s is not a backup directory; check a snapshot file with "etcdutl snapshot status"`, dest.dir)
	}
	if err != nil {
		return nil, err
	}
	return &r.Manifest, r.Verify(ctx, o.Progress)
}

// saveBackup tries the endpoints in turn.
func (f *clientFlags) saveBackup(ctx context.Context, dest destination, o backup.Options) (*backup.Manifest, error) {
	// Whatever else is wrong with the destination is reported below. The advice there would be to delete a repository.
	if repo, err := openRepository(ctx, dest); err == nil && repo != nil {
		return nil, fmt.Errorf("%s is the repository of a continuous backup: add --continuous to continue it, or name another destination", dest.store)
	}
	var errs []error
	for i, endpoint := range f.endpoints {
		m, err := f.saveBackupFrom(ctx, i, dest, o)
		if errors.Is(err, objstore.ErrUploadLost) { // the file's data is gone, so the backup starts over
			m, err = f.saveBackupFrom(ctx, i, dest, o)
		}
		st, remote := status.FromError(err)
		switch {
		case errors.Is(err, context.Canceled) && !remote:
			return nil, fmt.Errorf("backup cancelled: %w", err)
		case err == nil || !remote:
			return m, err
		case ctx.Err() != nil:
			return nil, fmt.Errorf("backup cancelled: %s", st.Message())
		}
		errs = append(errs, failure.CodeOf(err).Errorf("%s: %s", endpoint, withLoginHint(err)))
		switch st.Code() {
		case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Aborted, codes.Canceled:
		case codes.Unimplemented:
			errs[len(errs)-1] = fmt.Errorf(`%s does not serve backups: check that it is a client URL; for etcd or an older braid, use "etcdctl snapshot save"`, endpoint)
		default:
			if !errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
				return nil, errors.Join(errs...)
			}
		}
	}
	return nil, errors.Join(errs...)
}

func (f *clientFlags) saveBackupFrom(ctx context.Context, endpoint int, dest destination, o backup.Options) (*backup.Manifest, error) {
	storeCtx := ctx
	ctx, conn, err := f.connect(ctx, f.endpoints[endpoint], f.dialTimeoutAt(endpoint))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(f.timeout, cancel)
	stream, err := backuppb.NewBackupClient(conn).Export(ctx, &backuppb.ExportRequest{}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if !watchdog.Stop() {
		err = status.Errorf(codes.DeadlineExceeded, "no connection within %v", f.timeout)
	}
	if err != nil {
		return nil, err
	}
	recv := func() (*backuppb.ExportResponse, error) {
		watchdog.Reset(backupSilenceMax)
		resp, err := stream.Recv()
		if !watchdog.Stop() {
			err = status.Errorf(codes.DeadlineExceeded, "no data for %v", backupSilenceMax)
		}
		return resp, err
	}
	if dest.dir != "" {
		return backup.Save(dest.dir, recv, o)
	}
	return backup.SaveIn(storeCtx, dest.store, recv, o)
}
