// Package cli gives all commands of a tree the same conventions for values, output formats, usage errors and help.
package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/notation"
)

// Walk calls visit for a command and all below it.
func Walk(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		Walk(sub, visit)
	}
}

// UseNotation makes every number and duration flag in a tree use the parsers of package notation.
func UseNotation(root *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		switch kind := strings.TrimRight(f.Value.Type(), "0123456789"); kind {
		case "int":
			f.Value = parsed[int64]{f.Value, notation.ParseInt}
		case "uint":
			f.Value = parsed[uint64]{f.Value, notation.ParseUint}
		case "duration":
			if f.Value = (parsed[time.Duration]{f.Value, notation.ParseDuration}); f.DefValue == "0s" {
				f.DefValue = "0" // otherwise the help would show it as a default
			}
		}
	}
	Walk(root, func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(wrap)
		cmd.PersistentFlags().VisitAll(wrap)
	})
}

// parsed passes a value on in Go's own notation, which pflag reads.
type parsed[T int64 | uint64 | time.Duration] struct {
	pflag.Value
	parse func(string) (T, error)
}

func (p parsed[T]) Set(s string) error {
	v, err := p.parse(s)
	if err != nil {
		return err
	}
	return p.Value.Set(fmt.Sprint(v))
}

const formatsKey = "formats"

// OutputFlag declares --write-out, -o and -w. The formats are table, json and any others given. ETCDCTL_WRITE_OUT
// counts only if it is json, because etcdctl's other formats differ from Braid's.
func OutputFlag(fs *pflag.FlagSet, format *string, others ...string) {
	formats := slices.Concat([]string{"table"}, others, []string{"json"})
	fs.StringVarP(format, "write-out", "o", "table", "output format: "+choice(formats)+" (also -w)")
	f := fs.Lookup("write-out")
	f.Annotations = map[string][]string{formatsKey: formats}
	fs.VarPF(f.Value, "w", "w", "").Hidden = true // a flag can have only one shorthand, and etcdctl's is -w
	if os.Getenv("ETCDCTL_WRITE_OUT") == "json" {
		*format = "json"
	}
}

func choice(words []string) string {
	return strings.Join(words[:len(words)-1], ", ") + " or " + words[len(words)-1]
}

func checkFormat(cmd *cobra.Command) error {
	if f := cmd.Flag("write-out"); f != nil && !slices.Contains(f.Annotations[formatsKey], f.Value.String()) {
		return fmt.Errorf("--write-out must be %s, not %q", choice(f.Annotations[formatsKey]), f.Value)
	}
	return nil
}

// SplitOutputFlag separates the output flag from the arguments of a command that takes a node's flags, and so disables
// cobra's parser. A node's flags may have a single dash, so -wal-dir is not -w.
func SplitOutputFlag(args []string) (own, rest []string) {
	for i := 0; i < len(args); i++ {
		switch name, _, inline := strings.Cut(args[i], "="); {
		case name == "-ojson" || name == "-wjson":
			own = append(own, args[i])
		case name != "-o" && name != "-w" && name != "--write-out":
			rest = append(rest, args[i])
		case inline || i+1 == len(args):
			own = append(own, args[i])
		default:
			own = append(own, args[i], args[i+1])
			i++
		}
	}
	return own, rest
}

// Execute runs the command that args name, and returns its output format. Any error before that command starts is a
// *config.UsageError.
func Execute(root *cobra.Command, args []string) (format string, err error) {
	started := false
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		own := args
		if cmd.DisableFlagParsing && cmd.Flag("write-out") == nil {
			own = nil
		} else if cmd.DisableFlagParsing {
			own, _ = SplitOutputFlag(args)
			if err := cmd.Flags().Parse(own); err != nil {
				return err
			}
		}
		if err := checkRepeats(cmd, own); err != nil {
			return err
		}
		if err := checkFormat(cmd); err != nil {
			return err
		}
		err := cmp.Or(cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups()) // cobra checks them only after this hook
		started = err == nil
		return err
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteC()
	if err != nil && !started {
		return requestedFormat(args), &config.UsageError{Msg: err.Error()}
	}
	if f := cmd.Flag("write-out"); f != nil {
		format = f.Value.String()
	} else if cmd.HasSubCommands() { // the subcommand is unknown
		format = requestedFormat(args)
	}
	return format, err
}

// Commands lists every command that is not hidden, with its arguments and its summary.
func Commands(root *cobra.Command) string {
	const width = 32
	var b strings.Builder
	Walk(root, func(cmd *cobra.Command) {
		if cmd.Hidden || cmd.HasSubCommands() {
			return
		}
		use := cmd.Parent().CommandPath() + " " + cmd.Use
		if len(use) > width {
			use += "\n" + strings.Repeat(" ", 2+width)
		}
		fmt.Fprintf(&b, "  %-*s  %s\n", width, use, cmd.Short)
	})
	return b.String()
}
