package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
)

// etcdProxyCommand stands for one of etcd's proxies. They only use the client API, so Braid needs none of its own.
func etcdProxyCommand(name string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: fmt.Sprintf("not included; use \"etcd %s\"", name), DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return &config.UsageError{Msg: fmt.Sprintf(`%[1]s is not included; etcd's works with Braid: run "etcd %[1]s start --endpoints=HOST:PORT,..." with the members' client addresses`, name)}
		},
	}
}
