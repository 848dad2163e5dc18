package rewind

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	ownFlags    = []string{"prefix", "dry-run", "yes", "accept-other-cluster", "accept-lower-revision", "include-siblings", "exclude-siblings"}
	targetFlags = []string{"to-time", "to-revision", "to-position"}
	// sharedFlags apply to both kinds of restore, like the targets and the flags for S3.
	sharedFlags = []string{"timeline", "from-full", "identity-file", "write-out", "w"}
)

// Register adds the flags to a command whose persistent flags say how to reach the cluster.
func (o *Options) Register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.Prefix, "prefix", "", "restore only the keys with this prefix, in the running cluster at --endpoints; stop their clients first")
	f.BoolVar(&o.DryRun, "dry-run", false, "with --prefix: list the changes, and make none")
	f.BoolVar(&o.Yes, "yes", false, "with --prefix: do not ask for confirmation")
	f.BoolVar(&o.IncludeSiblings, "include-siblings", false, "with a --prefix such as /tenants/a: also restore /tenants/ab and /tenants/ab/")
	f.BoolVar(&o.ExcludeSiblings, "exclude-siblings", false, "with a --prefix such as /tenants/a: restore only that key and /tenants/a/")
	f.BoolVar(&o.AcceptOtherCluster, "accept-other-cluster", false, "with --prefix: accept a target that was backed up from another cluster")
	f.BoolVar(&o.AcceptLowerRevision, "accept-lower-revision", false, "with --prefix: accept a cluster at a lower revision than the backup, because all of the prefix's clients restart")
}

// Check refuses a mixture of those flags and the ones that make a data directory.
func (o *Options) Check(cmd *cobra.Command) (err error) {
	if cmd.Flags().Changed("prefix") && o.Prefix == "" { // an unset shell variable must not select every key
		return errors.New("--prefix is empty; to restore all keys, make new data directories")
	}
	if o.IncludeSiblings && o.ExcludeSiblings {
		return errors.New("--include-siblings and --exclude-siblings exclude each other")
	}
	if o.Prefix != "" && !slices.ContainsFunc(targetFlags, cmd.Flags().Changed) {
		err = errors.New("--prefix needs --to-time, --to-revision or --to-position")
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		own := slices.Contains(ownFlags, f.Name) || cmd.PersistentFlags().Lookup(f.Name) != nil
		switch {
		case slices.Contains(sharedFlags, f.Name), slices.Contains(targetFlags, f.Name), strings.HasPrefix(f.Name, "s3-"):
		case own && o.Prefix == "":
			err = fmt.Errorf("--%s needs --prefix; without it, a restore makes a data directory", f.Name)
		case !own && o.Prefix != "":
			err = fmt.Errorf("--%s does not apply with --prefix, which restores into a running cluster", f.Name)
		}
	})
	return err
}
