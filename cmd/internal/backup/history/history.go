// Package history lists the puts and deletions of some keys, from a running cluster or from a continuous backup.
package history

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/keyset"
	"braid/cmd/internal/base/notation"
)

// Options say what to list. Out receives the changes, and Log the progress and what was searched.
type Options struct {
	Keys keyset.Set
	repository.Window
	Values, JSON bool
	Out, Log     io.Writer
	Progress     func(log io.Writer, step string) (report func(done, total int64), finish func())

	keyFlags     keyset.Flags
	since, until string
}

// Register adds the flags to a command whose persistent flags say how to reach the cluster.
func (o *Options) Register(cmd *cobra.Command) {
	o.keyFlags.Register(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.Values, "values", false, "also print the values, which may be secrets")
	f.StringVar(&o.since, "since", "", `with a repository: list only the changes from this time on, such as 2026-03-01T14:30:00Z or "1h ago"`)
	f.StringVar(&o.until, "until", "", "with a repository: list only the changes up to this time")
}

// Parse completes the options from the flags, and refuses those that do not apply to the source.
func (o *Options) Parse(cmd *cobra.Command, fromRepository bool, unescape func(string) ([]byte, error)) (err error) {
	o.Keys, err = o.keyFlags.Parse(cmd, unescape)
	if err != nil {
		return err
	}
	if err := checkSource(cmd.Flags(), fromRepository); err != nil {
		return err
	}
	since, sinceErr := parseTime(cmd.Flag("since"))
	until, untilErr := parseTime(cmd.Flag("until"))
	switch {
	case sinceErr != nil || untilErr != nil:
		return errors.Join(sinceErr, untilErr)
	case o.Keys.Empty():
		return errors.New("name the keys with --match PATTERN or --key KEY")
	case until.IsZero():
	case until.Before(since):
		return errors.New("--until is before --since")
	default: // so that a printed time includes its change
		o.Until = until.Truncate(time.Millisecond).Add(time.Millisecond - 1)
	}
	o.Since = since
	return nil
}

func checkSource(flags *pflag.FlagSet, fromRepository bool) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		switch f.Name {
		case "endpoints":
			if fromRepository {
				err = errors.New("name either a repository or --endpoints")
			}
		case "since", "until", "identity-file":
			if !fromRepository {
				err = fmt.Errorf("--%s needs the repository of a continuous backup", f.Name)
			}
		default:
			if !fromRepository && strings.HasPrefix(f.Name, "s3-") {
				err = fmt.Errorf("--%s needs an s3://BUCKET/PREFIX URL", f.Name)
			}
		}
	})
	return err
}

func parseTime(f *pflag.Flag) (time.Time, error) {
	if !f.Changed {
		return time.Time{}, nil
	}
	t, _, err := notation.ParseTime(f.Value.String(), time.Now())
	if err != nil {
		return t, fmt.Errorf("--%s=%q: %w", f.Name, f.Value, err)
	}
	return t, nil
}
