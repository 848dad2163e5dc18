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
	ownFlags = []string{"prefix", "match", "only-missing", "undo-file", "dry-run", "yes",
		"accept-other-cluster", "accept-lower-revision", "include-siblings", "exclude-siblings"}
	targetFlags = []string{"to-time", "to-revision", "to-position"}
	// sharedFlags apply to both kinds of restore, like the targets and the flags for S3.
	sharedFlags = []string{"timeline", "from-full", "identity-file", "write-out", "w"}
	undoFlags   = []string{"undo", "dry-run", "yes", "write-out", "w"}
)

// Register adds the flags to a command whose persistent flags say how to reach the cluster.
func (o *Options) Register(cmd *cobra.Command) {
	o.keyFlags.Register(cmd)
	f := cmd.Flags()
	f.StringVar(&o.Prefix, "prefix", "", "restore only the keys with this prefix, in the running cluster at --endpoints; stop their clients first")
	f.BoolVar(&o.OnlyMissing, "only-missing", false, "in a running cluster: create the keys that no longer exist, and never overwrite or delete")
	f.StringVar(&o.UndoFile, "undo-file", "", "with --only-missing: record the created keys in this file (default: a new one in $TMPDIR)")
	f.BoolVar(&o.Undo, "undo", false, "read FILE as an undo file, and delete the keys that --only-missing created and that are unchanged")
	f.BoolVar(&o.DryRun, "dry-run", false, "in a running cluster: list the changes, and make none")
	f.BoolVar(&o.Yes, "yes", false, "in a running cluster: do not ask for confirmation")
	f.BoolVar(&o.IncludeSiblings, "include-siblings", false, "with a --prefix such as /tenants/a: also restore /tenants/ab and /tenants/ab/")
	f.BoolVar(&o.ExcludeSiblings, "exclude-siblings", false, "with a --prefix such as /tenants/a: restore only that key and /tenants/a/")
	f.BoolVar(&o.AcceptOtherCluster, "accept-other-cluster", false, "in a running cluster: accept a target that was backed up from another cluster")
	f.BoolVar(&o.AcceptLowerRevision, "accept-lower-revision", false, "in a running cluster: accept a lower revision than the backup's, because all of the keys' clients restart")
}

// Online reports whether the parsed flags ask for a change of a running cluster.
func (o *Options) Online() bool { return o.Prefix != "" || !o.Keys.Empty() || o.Undo }

// Parse reads the selected keys, and refuses a mixture of those flags and the ones that make a data directory.
func (o *Options) Parse(cmd *cobra.Command, unescape func(string) ([]byte, error)) error {
	prefix, err := unescape(o.Prefix)
	if err != nil {
		return err
	}
	o.Prefix = string(prefix)
	o.Keys, err = o.keyFlags.Parse(cmd, unescape)
	if err != nil {
		return err
	}
	if err := o.checkApplicable(cmd); err != nil {
		return err
	}
	switch {
	case o.Prefix != "" && !o.Keys.Empty():
		return fmt.Errorf("--prefix cannot be combined with %s; select all keys with --match and --key", o.Keys)
	case o.Undo && !o.Keys.Empty():
		return errors.New("--undo takes its keys from the undo file")
	case o.IncludeSiblings && o.ExcludeSiblings:
		return errors.New("--include-siblings and --exclude-siblings exclude each other")
	case (o.IncludeSiblings || o.ExcludeSiblings) && o.Prefix == "":
		return errors.New("--include-siblings and --exclude-siblings need --prefix; --match and --key select no siblings")
	case cmd.Flags().Changed("undo-file") && (!o.OnlyMissing || o.UndoFile == ""):
		return errors.New("--undo-file needs a file's name, and --only-missing")
	case o.Online() && !o.Undo && !slices.ContainsFunc(targetFlags, cmd.Flags().Changed):
		return fmt.Errorf("%s needs --to-time, --to-revision or --to-position", o.selectingFlag())
	}
	return nil
}

func (o *Options) checkApplicable(cmd *cobra.Command) (err error) {
	if cmd.Flags().Changed("prefix") && o.Prefix == "" { // an unset shell variable must not select every key
		return errors.New("--prefix is empty; to restore all keys, make new data directories")
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		connects := cmd.PersistentFlags().Lookup(f.Name) != nil
		own := connects || slices.Contains(ownFlags, f.Name)
		switch {
		case o.Undo && !connects && !slices.Contains(undoFlags, f.Name):
			err = fmt.Errorf("--%s does not apply with --undo", f.Name)
		case f.Name == "undo", slices.Contains(sharedFlags, f.Name), slices.Contains(targetFlags, f.Name), strings.HasPrefix(f.Name, "s3-"):
		case own && !o.Online():
			err = fmt.Errorf("--%s needs --prefix, --match or --key; without them, a restore makes a data directory", f.Name)
		case !own && o.Online():
			err = fmt.Errorf("--%s does not apply with %s, which restores into a running cluster", f.Name, o.selectingFlag())
		}
	})
	return err
}

func (o *Options) selectingFlag() string {
	switch {
	case o.Prefix != "":
		return "--prefix"
	case len(o.Keys.Patterns) > 0:
		return "--match"
	}
	return "--key"
}
