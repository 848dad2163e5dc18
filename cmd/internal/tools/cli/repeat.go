package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
)

// Accumulator marks a flag value that keeps everything it is given, as a pflag.SliceValue does.
type Accumulator interface{ Accumulates() }

const singleKey = "single"

// RefuseRepeats makes two values of a string flag an error that ends with advice. It is for flags that name what a command
// works on: users repeat those to name several things, and the command would succeed with part of the work undone.
func RefuseRepeats(fs *pflag.FlagSet, name, advice string) {
	fs.Lookup(name).Annotations = map[string][]string{singleKey: {advice}}
}

// checkRepeats names each flag of which args give a value that another one replaces. Without RefuseRepeats it is no
// error, because scripts override a flag by appending it.
func checkRepeats(cmd *cobra.Command, args []string) error {
	if !cmd.HasParent() { // the root only reports an unknown command
		return nil
	}
	// A second set keeps the command's arguments as cobra has parsed them.
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.SetNormalizeFunc(cmd.Flags().GetNormalizeFunc())
	fs.AddFlagSet(cmd.Flags())
	var repeats config.Repeats
	err := fs.ParseAll(args, func(f *pflag.Flag, value string) error {
		if f.Name == "w" {
			f = fs.Lookup("write-out")
		}
		if advice := f.Annotations[singleKey]; advice != nil && value != f.Value.String() {
			return fmt.Errorf("--%s is given more than once; %s", f.Name, advice[0])
		}
		switch f.Value.(type) {
		case pflag.SliceValue, Accumulator:
		default:
			repeats.Add(f, value)
		}
		return nil
	})
	for _, warning := range repeats.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}
	return err
}
