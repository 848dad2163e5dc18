package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"braid/cmd/tests/proc"
)

// Kubernetes' test starts the program named etcd for each of its scenarios. Under that name, this program runs a
// cluster of Braid instead.
const (
	etcdName = "etcd"
	// failureFile receives that program's errors, because the test ignores its exit status.
	failureFile = "cluster-failure"
)

// objectBoundaries put each of the test's four objects in a region of its own, so that a list or watch of the namespace
// ns-1 spans two regions.
var objectBoundaries = []string{"/registry/pods/ns-1/pod-11", "/registry/pods/ns-11", "/registry/pods/ns-2"}

func linearizability(ctx context.Context, o options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.Symlink(self, filepath.Join(o.dir, etcdName)); err != nil {
		return err
	}
	testErr := suites(ctx, o, o.dir, []string{"BRAID_BIN=" + o.braid}, "linearizability", o.dir)
	failure, err := os.ReadFile(filepath.Join(o.dir, failureFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return testErr
	case err != nil:
		return errors.Join(testErr, err)
	}
	return errors.Join(testErr, errors.New(string(failure)))
}

// exitIfEtcd runs a cluster and exits, if the program was started as etcd.
func exitIfEtcd() {
	if filepath.Base(os.Args[0]) != etcdName {
		return
	}
	out := os.Getenv("OUT")
	if err := runAsEtcd(os.Getenv("BRAID_BIN"), out, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, errors.Join(err, os.WriteFile(filepath.Join(out, failureFile), []byte(err.Error()), 0o644)))
		os.Exit(1)
	}
	os.Exit(0)
}

// runAsEtcd runs three nodes below out until SIGTERM. The first also listens on the URL at which the test expects etcd.
func runAsEtcd(braid, out string, args []string) (err error) {
	flags := flag.NewFlagSet(etcdName, flag.ContinueOnError)
	url := flags.String("listen-client-urls", "", "")
	for _, ignored := range []string{"data-dir", "advertise-client-urls", "listen-peer-urls", "log-level", "quota-backend-bytes"} {
		flags.String(ignored, "", "")
	}
	if err := flags.Parse(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp(out, "cluster-")
	if err != nil {
		return err
	}
	cluster, err := proc.NewCluster(braid, dir, 3, "--region-split-keys="+strings.Join(objectBoundaries, ","))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Kill()) }()
	first := cluster.Nodes[0]
	first.Args = append(slices.Clip(first.Args), "--listen-client-urls="+first.ClientURL()+","+*url)

	starting, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := cluster.Start(starting); err != nil {
		return err
	}
	<-ctx.Done()
	for _, n := range cluster.Nodes {
		if err := n.CheckRunning(); err != nil {
			return err
		}
	}
	return nil
}
