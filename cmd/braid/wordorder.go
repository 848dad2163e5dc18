package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
)

// commandFirst moves the flags in front of a command behind it, as in "braid --endpoints X store list". It leaves a
// node's command line alone.
func commandFirst(args []string) []string {
	if len(args) == 0 || !strings.HasPrefix(args[0], "-") || config.IsNodeCommandLine(args) {
		return args
	}
	for i, word := range args {
		if word == "--" {
			break
		}
		if word == "" || strings.HasPrefix(word, "-") {
			continue
		}
		cmd, _, err := rootCommand().Find(args[i:])
		if err != nil || !cmd.HasParent() || cmd.DisableFlagParsing {
			// Connection flags show that a command was meant, though not one of ours.
			cmd = &cobra.Command{}
			new(clientFlags).register(cmd)
		}
		// If the word is a flag's value, that flag lacks one here.
		if cmd.ParseFlags(args[:i]) == nil && cmd.Flags().NArg() == 0 {
			end := len(args)
			if dash := slices.Index(args, "--"); dash >= 0 {
				end = dash
			}
			return slices.Concat(args[i:end], args[:i], args[end:])
		}
	}
	return args
}

// commandHint says what to run instead of an unknown command.
func commandHint(root *cobra.Command, word string) string {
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
