// Package reference writes the list of the commands. A test of cmd/braid keeps the manual equal to it.
package reference

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/tools/cli"
)

// Options select what the list leaves to the commands' help.
type Options struct {
	// CommonFlags are described once, by the page's introduction.
	CommonFlags []string
	// WithoutFlags names the top-level commands whose flags are not listed.
	WithoutFlags []string
}

// Markdown has a section for each top-level command, with the purpose, flags and exit statuses of the commands in it.
func Markdown(root *cobra.Command, o Options) string {
	var b strings.Builder
	for _, top := range root.Commands() {
		if top.Hidden {
			continue
		}
		fmt.Fprintf(&b, "\n## %s\n\n", top.CommandPath())
		cli.Walk(top, func(cmd *cobra.Command) {
			if cmd.Hidden || cmd.HasSubCommands() {
				return
			}
			fmt.Fprintf(&b, "- **`%s %s`**: %s.", cmd.Parent().CommandPath(), cmd.Use, escape(sentence(cmd.Short)))
			flags := flagNames(cmd, o.CommonFlags)
			if len(flags) > 0 && !slices.Contains(o.WithoutFlags, top.Name()) {
				fmt.Fprintf(&b, " Flags: %s.", strings.Join(flags, ", "))
			}
			for paragraph := range strings.SplitSeq(cmd.Long, "\n\n") {
				if strings.HasPrefix(paragraph, "Exit status:") {
					b.WriteString(" " + escape(strings.TrimSpace(paragraph)))
				}
			}
			b.WriteString("\n")
		})
	}
	return b.String()
}

// flagNames lists a command's own and inherited flags, apart from the common ones.
func flagNames(cmd *cobra.Command, common []string) []string {
	var names []string
	add := func(f *pflag.Flag) {
		if !f.Hidden && !slices.Contains(common, f.Name) {
			names = append(names, "`--"+f.Name+"`")
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	return names
}

func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// escape keeps plain text from being read as Markdown.
var escape = strings.NewReplacer(`\`, `\\`, "<", `\<`, "*", `\*`, "$", `\$`, "\n", " ").Replace
