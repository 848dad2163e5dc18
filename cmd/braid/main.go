// Command braid runs a node of the store and, with a subcommand, asks nodes about their regions
// or runs a small cluster on this machine.
//
// Without a subcommand it takes etcd's flags and runs a node: flags and environment become a
// config.Config, cmd/internal/server/node assembles the node from it, and cmd/internal/server owns the
// process's signals and logger. This package parses flags, prints and chooses the exit status.
package main

import (
	"os"
	"runtime"
	"strings"
)

// Exit statuses, etcd's.
const (
	exitOK    = 0
	exitError = 1 // configuration or start-up, one line on stderr says what
	exitUsage = 2 // the command line cannot be understood
)

func main() { os.Exit(run(os.Args[1:])) }

// run takes the arguments without the program's name. etcd's command line has flags only, so a
// first argument that is a word is a subcommand of ours.
func run(args []string) int {
	args = commandFirst(args)
	if len(args) > 0 && args[0] != "" && !strings.HasPrefix(args[0], "-") {
		runtime.UnlockOSThread() // package server has locked it, which only a node needs
		return runCommand(args, os.Stdout, os.Stderr)
	}
	return runServer(args, os.Environ(), os.Stdout, os.Stderr)
}
