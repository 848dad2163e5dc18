package main

import (
	"fmt"
	"os"

	"braid/cmd/internal/testonly/orderlog"
)

// `braid combine-order OUT DATA-DIR...` builds one log from the journals of all nodes.
func init() {
	if len(os.Args) < 4 || os.Args[1] != "combine-order" {
		return
	}
	if err := orderlog.Combine(os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, "braid:", err)
		os.Exit(exitError)
	}
	os.Exit(exitOK)
}
