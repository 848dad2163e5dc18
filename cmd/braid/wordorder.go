package main

import (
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
