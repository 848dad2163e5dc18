package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"runtime/debug"
	"time"

	"braid/cmd/tests/proc"
)

// floodVariable makes this program a flood's process.
const floodVariable = "BRAID_OVERLOAD_FLOOD"

// flood controls a set of clients in a process of their own. In this one, their thousands of goroutines would delay the
// bystander, the probes and the renewals, which would be blamed on the store.
type flood struct {
	cluster *cluster
	client  *rpc.Client
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// exitIfFlood serves the parent until it closes the standard input, if this is a flood's process.
func exitIfFlood() {
	if os.Getenv(floodVariable) == "" {
		return
	}
	debug.SetGCPercent(400) // the clients share the CPU with the nodes
	if err := rpc.RegisterName("Clients", &clients{}); err != nil {
		fmt.Fprintln(os.Stderr, "overload:", err)
		os.Exit(1)
	}
	rpc.ServeConn(pipes{os.Stdin, os.Stdout})
	os.Exit(0)
}

// flooded runs during with a flood that has no clients yet. It then waits for the requests in flight, and records all failures in r.
func (c *cluster) flooded(ctx context.Context, t Traffic, r *result, during func(*flood) error) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), floodVariable+"=1")
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut); err != nil {
		return err
	}
	program, err := proc.Supervise(cmd, proc.KeepOpen(os.Stderr))
	if err != nil {
		return err
	}
	f := &flood{c, rpc.NewClient(pipes{out, in})}
	t.ClientsPerConnection = c.clientsPerConnection
	t.As = c.user
	if err = f.client.Call("Clients.Configure", t, nil); err == nil {
		err = errors.Join(during(f), f.client.Call("Clients.Finish", true, &r.Flood))
	}
	return errors.Join(err, f.client.Close(), program.Wait())
}

func (f *flood) group(count int) Group {
	return Group{count, (&proc.Cluster{Nodes: f.cluster.serving()}).Endpoints()}
}

// warmUp adds clients until there are total, and lets them run.
func (f *flood) warmUp(ctx context.Context, total int) error {
	if err := f.client.Call("Clients.Grow", f.group(total), nil); err != nil {
		return err
	}
	return proc.Wait(ctx, f.cluster.warmUp)
}

func (f *flood) watch(watchers int) error {
	return f.client.Call("Clients.Watch", f.group(watchers), nil)
}

func (f *flood) share(joined *proc.Node) error {
	return f.client.Call("Clients.Share", joined.Endpoint(), nil)
}

func (f *flood) stop() error { return f.client.Call("Clients.Stop", true, nil) }

func (f *flood) sample() (s Sample, err error) {
	err = f.client.Call("Clients.Sample", true, &s)
	return s, err
}

// rate returns what was served per second while during ran.
func (f *flood) rate(during func() error) (float64, error) {
	before, err := f.sample()
	if err := errors.Join(err, during()); err != nil {
		return 0, err
	}
	after, err := f.sample()
	return (after.Served - before.Served) / (after.At - before.At).Seconds(), err
}

// step grows the flood, and records its rate while during runs.
func (f *flood) step(ctx context.Context, clients int, r *result, during func() error) error {
	clients = f.cluster.clients(clients)
	if err := f.warmUp(ctx, clients); err != nil {
		return err
	}
	rate, err := f.rate(during)
	r.Steps = append(r.Steps, step{clients, rate})
	f.cluster.note("%d clients, %.0f per second", clients, rate)
	return err
}

func waiting(ctx context.Context, d time.Duration) func() error {
	return func() error { return proc.Wait(ctx, d) }
}
