package main

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/backup/toetcd"
)

// restoreSnapshot writes a snapshot for etcd. repo is nil for a one-off backup.
func (f *pointFlags) restoreSnapshot(ctx context.Context, cmd *cobra.Command, source destination, repo *repository.Reader, to *toetcd.Options, o restore.Options) error {
	printResult := reserveStdout[*toetcd.Result](cmd, f.output)
	var finish func()
	o.Progress, finish = showProgress(cmd.ErrOrStderr(), "writing the snapshot")
	res, err := f.writeSnapshot(ctx, source, repo, to, o)
	finish()
	if err != nil {
		return explainRestore(err, source.dir, to.File)
	}
	res.Print(cmd.OutOrStdout())
	return printResult(res)
}

func (f *pointFlags) writeSnapshot(ctx context.Context, source destination, repo *repository.Reader, to *toetcd.Options, o restore.Options) (*toetcd.Result, error) {
	if repo != nil {
		p, err := repo.Resolve(ctx, f.target)
		if err != nil {
			return nil, err
		}
		return toetcd.FromPoint(ctx, repo, p, to, o)
	}
	if info, err := os.Stat(source.dir); err == nil && !info.IsDir() {
		return nil, fmt.Errorf(`%s is a file, and --etcd-snapshot needs what "braid backup" wrote; etcdutl restores a snapshot file as it is`, source.dir)
	}
	b, err := backup.OpenIn(ctx, source.store, source.keys)
	if err != nil {
		return nil, err
	}
	return toetcd.FromBackup(ctx, b, to, o)
}
