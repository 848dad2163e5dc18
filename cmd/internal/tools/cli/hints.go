package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
)

var etcdctlCommands = []string{
	"alarm", "auth", "compaction", "defrag", "del", "elect", "endpoint", "get", "lease", "lock", "member", "move-leader",
	"put", "role", "snapshot", "txn", "user", "watch",
}

// CommandHint says what to run instead of an unknown command.
func CommandHint(root *cobra.Command, word string) string {
	const node = "; a node is started with flags alone, see braid --help"
	var nested []string
	for _, group := range root.Commands() {
		if slices.Contains(subcommands(group), word) {
			nested = append(nested, fmt.Sprintf(`"%s %s"`, group.CommandPath(), word))
		}
	}
	switch near := nearest(word, subcommands(root)); {
	case word == "version":
		return `; run "braid --version"`
	case word == "start":
		return node + `; "braid cluster start" runs a local cluster`
	case slices.Contains(etcdctlCommands, word):
		return fmt.Sprintf(`; etcdctl works with Braid: run "etcdctl %s"`, word)
	case len(nested) > 0:
		return fmt.Sprintf("; did you mean %s?", strings.Join(nested, " or "))
	case near != "":
		return fmt.Sprintf("; did you mean %s?", near)
	case config.FileHint(word) != "":
		return config.FileHint(word)
	}
	return node
}

// NeedSubcommand is the action of a command that only has subcommands. Its usage error names the nearest one.
func NeedSubcommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return &config.UsageError{Msg: fmt.Sprintf("%s needs a subcommand; see %s --help", cmd.CommandPath(), cmd.CommandPath())}
	}
	msg := fmt.Sprintf("%s has no subcommand %q", cmd.CommandPath(), args[0])
	if near := nearest(args[0], subcommands(cmd)); near != "" {
		msg += fmt.Sprintf("; did you mean %s?", near)
	}
	return &config.UsageError{Msg: msg}
}

// FlagError names the nearest flag in place of one that does not exist, as a node does.
func FlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) || unknown.GetSpecifiedShortnames() != "" {
		return &config.UsageError{Msg: err.Error()}
	}
	var flags []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, f.Name) })
	msg := fmt.Sprintf("unknown flag --%s", unknown.GetSpecifiedName())
	if near := nearest(unknown.GetSpecifiedName(), flags); near != "" {
		msg += fmt.Sprintf("; did you mean --%s?", near)
	}
	return &config.UsageError{Msg: fmt.Sprintf("%s (%s --help lists all flags)", msg, cmd.CommandPath())}
}

func subcommands(cmd *cobra.Command) (names []string) {
	for _, c := range cmd.Commands() {
		names = append(names, c.Name())
	}
	return names
}

// nearest is the name that is closest to a word, "" when none is close: at most two edits, fewer for
// short words, of which many are close to each other.
func nearest(word string, names []string) string {
	best, bestD := "", min(2, len(word)/2)+1
	for _, name := range names {
		if d := config.EditDistance(word, name); d < min(bestD, len(name)) {
			best, bestD = name, d
		}
	}
	return best
}
