package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/resources/heaptuner"
	"braid/cmd/internal/base/version"
	"braid/cmd/internal/server"
	"braid/cmd/internal/server/node"
	"braid/cmd/internal/tools/cli"
)

// runServer runs a node until it is told to stop or fails, and returns the exit status.
func runServer(args, environ []string, stdout, stderr io.Writer) int {
	fail := func(err error) int {
		fmt.Fprintf(stderr, "braid: %s\n", config.RedactError(err, args))
		var usage *config.UsageError
		if errors.As(err, &usage) {
			return exitUsage
		}
		return exitError
	}
	p, err := config.Parse(args, environ)
	switch {
	case err != nil:
		return fail(err)
	case p.Help:
		fmt.Fprint(stdout, helpText())
		return exitOK
	case p.Version:
		fmt.Fprint(stdout, version.Get())
		return exitOK
	}
	if err := node.Validate(p.Config); err != nil {
		return fail(err)
	}
	sig, err := server.Run(p, args, stdout, startNode)
	if err != nil {
		return fail(err)
	}
	return server.Reraise(sig)
}

// startNode assembles and starts the node; tests put something smaller in its place.
var startNode = func(ctx context.Context, cfg *config.Config) (server.Node, error) {
	plan, _ := node.MemoryPlan(cfg) // the node logs the error
	go heaptuner.Run(ctx, plan)
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return nil, err // not n: a nil *Node is not a nil server.Node
	}
	return n, nil
}

// helpText is the text of --help.
func helpText() string {
	return `braid runs a node of a key-value store that implements etcd's v3 API.

Usage:
  braid [flags]                     run a node; without flags, a single-member cluster
  braid --version, braid -v         print the version
  braid COMMAND --help              describe a command and its flags

Commands:
` + cli.Commands(rootCommand()) + `
Every flag of a node can be given as an environment variable (--data-dir is ETCD_DATA_DIR) or as a
key of the YAML file named by --config-file.

` + config.Usage()
}
