package restore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/snapfile"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// RunBackup is Run for a backup in any store.
func RunBackup(ctx context.Context, b *backup.Reader, dir string, o Options) (*Result, error) {
	return run(dir, func() (*Result, error) { return fromBackup(ctx, b, dir, o) })
}

// fromBackup restores a backup. Each of its ranges becomes a region, or several with Options.SplitKeys.
func fromBackup(ctx context.Context, b *backup.Reader, dir string, o Options) (*Result, error) {
	return install(dir, o, func(staging string, res *Result) error {
		res.Revision, res.Floor = mvcc.Revision(b.Revision), mvcc.Revision(b.Revision)
		if err := res.describe(ctx, b, b.Checksum, o); err != nil {
			return err
		}
		if err := res.allowForLoss(o, res.Revision); err != nil {
			return err
		}
		if !b.Whole {
			res.markPartial(mvcc.Revision(b.Revision))
		}
		return res.load(ctx, staging, o, func(w *writer) error { return writeShare(ctx, b, w, o.Stage(0, keysPercent), res) })
	})
}

// describe takes the users and the layout from a backup. content identifies the keys.
func (res *Result) describe(ctx context.Context, b *backup.Reader, content string, o Options) error {
	if err := res.readUsers(ctx, b); err != nil {
		return err
	}
	for _, r := range b.Ranges[1:] {
		res.SplitKeys = append(res.SplitKeys, r.Start)
		if r.BySize {
			res.AutoSplitKeys = append(res.AutoSplitKeys, r.Start)
		}
	}
	if err := res.chooseReplicas(o, b.RegionReplicas); err != nil {
		return err
	}
	res.Replicas = res.shareReplicas(o)
	// Members that divided the ranges differently must refuse each other. The cluster id covers the founders.
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", content, res.Replicas))
	res.ID = idOf(sum[:])
	res.addSplitKeys(o.SplitKeys)
	res.divide(&b.Manifest)
	return nil
}

func (res *Result) readUsers(ctx context.Context, b *backup.Reader) error {
	settings, err := b.ReadAuth(ctx)
	if err == nil {
		res.Settings, err = checkSettings(settings)
	}
	return err
}

// hold returns this member's share, and counts it.
func (res *Result) hold() []bool {
	local := res.share()
	for _, held := range local {
		if held {
			res.Ranges++
		}
	}
	return local
}

// checkSettings validates settings, and returns the users and roles. Backups before release 0.4 also have alarms.
func checkSettings(settings []pdpb.Setting) ([]pdpb.Setting, error) {
	for _, s := range settings {
		bucket, key, _ := strings.Cut(s.Name, "/")
		err := snapfile.CheckSetting(bucket, []byte(key), s.Value)
		if !slices.Contains(snapfile.SettingBuckets, bucket) {
			err = errors.New("unknown bucket")
		}
		if err != nil {
			return nil, fmt.Errorf("invalid auth record %q: %w", s.Name, err)
		}
	}
	return auth.Records(settings), nil
}

// writeShare writes this member's keys and lease records. It does not open files that have none of its keys.
func writeShare(ctx context.Context, b *backup.Reader, w *writer, o Options, res *Result) error {
	local := res.hold()
	holdsPart := func(file int) bool {
		first, end := res.rangesOfFile(&b.Manifest, file)
		return slices.Contains(local[first:end], true)
	}
	return b.Export(ctx, holdsPart, shareWriter{w, res, local}, o.Progress)
}
