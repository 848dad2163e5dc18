// Package reference writes the reference of the commands. A test of cmd/braid keeps the manual equal to it.
package reference

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/tools/cli"
)

// sharedFlagUses is the number of commands from which a flag is described only once. Below it, the detour costs the
// reader more than the repetition.
const sharedFlagUses = 4

// flagRow is what the reference says of a flag. Flags with equal rows count as one.
type flagRow struct{ name, syntax, initial, usage string }

// sharedFlags is a table of flags to which several commands refer.
type sharedFlags struct {
	link string
	rows map[string]flagRow // by name
}

// Markdown describes the commands below root: an index, the flags that many share, and a section for each.
func Markdown(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString("| Command | Purpose |\n|---|---|\n")
	var families [][]*cobra.Command // each top-level command, followed by those below it
	var rowsByFamily [][]flagRow
	for _, top := range root.Commands() {
		if top.Hidden {
			continue
		}
		var family []*cobra.Command
		var rows []flagRow
		cli.Walk(top, func(cmd *cobra.Command) {
			if cmd.Hidden {
				return
			}
			family, rows = append(family, cmd), append(rows, flagRows(cmd)...)
			if !cmd.HasSubCommands() {
				fmt.Fprintf(&b, "| %s | %s |\n", link(cmd), cell(sentence(cmd.Short)))
			}
		})
		families, rowsByFamily = append(families, family), append(rowsByFamily, rows)
	}
	var oncePerFamily []flagRow
	for _, rows := range rowsByFamily {
		for i, row := range rows {
			if slices.Index(rows, row) == i {
				oncePerFamily = append(oncePerFamily, row)
			}
		}
	}
	common := sharedFlags{"[Common flags](#common-flags)", frequent(oncePerFamily)}
	b.WriteString("\n## Common flags\n\nEach command's section names those that it takes.\n")
	common.write(&b)
	for i, family := range families {
		top := family[0]
		others := slices.DeleteFunc(rowsByFamily[i], common.has)
		shared := sharedFlags{"Shared flags of " + link(top), frequent(others)}
		writeCommand(&b, top, common)
		if len(shared.rows) > 0 {
			b.WriteString("\nSeveral of its commands share these flags:\n")
			shared.write(&b)
		}
		for _, cmd := range family[1:] {
			writeCommand(&b, cmd, common, shared)
		}
	}
	return b.String()
}

// frequent returns the most frequent row of each name, if it occurs often enough.
func frequent(rows []flagRow) map[string]flagRow {
	uses := map[flagRow]int{}
	byName := map[string]flagRow{}
	for _, row := range rows {
		uses[row]++
		if uses[row] >= sharedFlagUses && uses[row] > uses[byName[row.name]] {
			byName[row.name] = row
		}
	}
	return byName
}

func (s sharedFlags) has(row flagRow) bool { return s.rows[row.name] == row }

func (s sharedFlags) write(b *strings.Builder) {
	writeFlags(b, slices.SortedFunc(maps.Values(s.rows), func(a, b flagRow) int { return cmp.Compare(a.name, b.name) }))
}

// flagRows lists the flags that a command declares, for itself or for those below it.
func flagRows(cmd *cobra.Command) (rows []flagRow) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		kind, usage := pflag.UnquoteUsage(f)
		row := flagRow{name: f.Name, syntax: "--" + f.Name, usage: usage}
		if f.Shorthand != "" {
			row.syntax = "-" + f.Shorthand + ", " + row.syntax
		}
		if f.NoOptDefVal == "" {
			row.syntax += " " + kind
		}
		if !slices.Contains([]string{"", "0", "false", "[]"}, f.DefValue) {
			row.initial = "`" + strings.Trim(f.DefValue, "[]") + "`"
		}
		rows = append(rows, row)
	})
	return rows
}

func writeCommand(b *strings.Builder, cmd *cobra.Command, tables ...sharedFlags) {
	level := "###"
	if !cmd.Parent().HasParent() {
		level = "##"
	}
	fmt.Fprintf(b, "\n%s %s\n\n%s.\n", level, cmd.CommandPath(), cell(sentence(cmd.Short)))
	if !cmd.HasSubCommands() {
		fmt.Fprintf(b, "\n```text\n%s %s\n```\n", cmd.Parent().CommandPath(), cmd.Use)
	}
	if cmd.Long != "" { // it is laid out for a terminal
		fmt.Fprintf(b, "\n```text\n%s\n```\n", strings.TrimSpace(cmd.Long))
	}
	own := flagRows(cmd)
	var references strings.Builder
	for _, table := range tables {
		var names []string
		for _, row := range own {
			if table.has(row) {
				names = append(names, "`--"+row.name+"`")
			}
		}
		if len(names) > 0 {
			fmt.Fprintf(&references, "\n%s: %s.\n", table.link, strings.Join(names, ", "))
		}
		own = slices.DeleteFunc(own, table.has)
	}
	writeFlags(b, own)
	b.WriteString(references.String())
	for parent := cmd.Parent(); parent != nil; parent = parent.Parent() {
		if parent.HasAvailablePersistentFlags() {
			fmt.Fprintf(b, "\nIt also takes the flags of %s.\n", link(parent))
		}
	}
}

func writeFlags(b *strings.Builder, rows []flagRow) {
	if len(rows) > 0 {
		b.WriteString("\n| Flag | Default | Meaning |\n|---|---|---|\n")
	}
	for _, row := range rows {
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", row.syntax, row.initial, cell(row.usage))
	}
}

func link(cmd *cobra.Command) string {
	return fmt.Sprintf("[`%s`](#%s)", cmd.CommandPath(), strings.ReplaceAll(cmd.CommandPath(), " ", "-"))
}

func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// cell keeps plain text from being read as Markdown.
var cell = strings.NewReplacer(`\`, `\\`, "|", `\|`, "<", `\<`, "*", `\*`, "$", `\$`, "\n", " ").Replace
