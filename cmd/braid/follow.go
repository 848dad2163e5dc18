package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
)

const (
	// followIntervalMax bounds the polling interval, which grows from pollInterval.
	followIntervalMax = time.Second
	// unreachableMax is how long follow goes on while no endpoint responds.
	unreachableMax = 30 * time.Second
)

// operation is a change that the cluster carries out by itself and a command can wait for.
type operation struct {
	name   string // "move", "drain"
	cancel string // the command that cancels it
	// since is a version of the member table that has the operation. A node with an older table
	// would make it look finished.
	since uint64
	// progress describes what is happening, or returns "" once the operation has ended.
	progress func(context.Context, adminpb.AdminClient, *adminpb.ClusterStatusResponse) (string, error)

	printed  string
	answered time.Time
}

// follow prints the progress of op on standard error until it ends. --command-timeout bounds each
// poll, and not the whole. An interrupt ends only the wait.
func (f *clientFlags) follow(cmd *cobra.Command, op *operation) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
	defer stop()
	op.answered = time.Now()
	for i := 0; ; i++ {
		err := f.followAt(ctx, cmd, i%len(f.endpoints), op)
		if err == nil {
			return nil
		}
		if task.Sleep(ctx, followIntervalMax/4) != nil {
			err = errors.New("interrupted")
		} else if time.Since(op.answered) < unreachableMax {
			continue
		}
		return failure.CodeOf(err).Errorf("%s; the %s continues: braid store list shows it, and %s cancels it", status.Convert(err).Message(), op.name, op.cancel)
	}
}

// followAt polls one node until op ends or a request fails.
func (f *clientFlags) followAt(ctx context.Context, cmd *cobra.Command, endpoint int, op *operation) error {
	ctx, conn, err := f.connect(ctx, f.endpoints[endpoint], f.dialTimeoutAt(endpoint))
	if err != nil {
		return err
	}
	defer conn.Close()
	client := adminpb.NewAdminClient(conn)
	poll := func() (string, error) {
		ctx, cancel := context.WithTimeout(ctx, f.timeout)
		defer cancel()
		st, err := client.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return "", err
		}
		if st.TableVersion < op.since {
			return "", fmt.Errorf("%s is behind the cluster", f.endpoints[endpoint])
		}
		op.since = st.TableVersion
		return op.progress(ctx, client, st)
	}
	for interval := pollInterval; ; interval = min(interval*5/4, followIntervalMax) {
		line, err := poll()
		if err != nil || line == "" {
			return err
		}
		if line != op.printed {
			fmt.Fprintln(cmd.ErrOrStderr(), line)
		}
		op.printed, op.answered = line, time.Now()
		if task.Sleep(ctx, interval) != nil {
			return ctx.Err()
		}
	}
}
