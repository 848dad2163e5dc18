package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/config"
)

// Accumulator marks a flag value that keeps everything it is given, as a pflag.SliceValue does.
type Accumulator interface{ Accumulates() }

// warnOfRepeats names each flag of which args give a value that another one replaces. It is no error, because scripts
// override a flag by appending it.
func warnOfRepeats(cmd *cobra.Command, args []string) error {
	if cmd.DisableFlagParsing || !cmd.HasParent() { // the root only reports an unknown command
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
