// Command asetcd runs the large cluster for tests that start one etcd. It takes etcd's flags, listens on the client URL,
// and forwards each connection to the member whose turn it is. It ends at SIGTERM.
//
//	BRAID_BIN  the program of the members
//	SPLITS     the keys at which regions begin, separated by commas
//	OUT        the directory for the members' logs
//
// Tests ignore their store's exit status, so errors are also appended to $OUT/cluster-failures.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
)

const timeout = 2 * time.Minute

var (
	// ownFlags identify one server, so each member has its own.
	ownFlags = []string{"name", "data-dir", "advertise-client-urls", "listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster", "log-level"}
	// sharedFlags go to every member.
	sharedFlags = []string{"cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "unsafe-no-fsync",
		"watch-progress-notify-interval", "max-request-bytes", "quota-backend-bytes"}
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, errors.Join(err, recordFailure(err)))
		os.Exit(1)
	}
}

func recordFailure(failure error) error {
	file, err := os.OpenFile(filepath.Join(os.Getenv("OUT"), "cluster-failures"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, failure)
	return errors.Join(err, file.Close())
}

// parseFlags returns the client URL, and the flags of the members.
func parseFlags() (clientURL *url.URL, shared []string, err error) {
	listen := flag.String("listen-client-urls", "", "the one URL to listen on")
	for _, name := range ownFlags {
		flag.String(name, "", "ignored")
	}
	for _, name := range sharedFlags {
		flag.Func(name, "passed to every member", func(value string) error {
			shared = append(shared, "--"+name+"="+value)
			return nil
		})
	}
	flag.Parse()
	clientURL, err = url.Parse(*listen)
	return clientURL, shared, err
}

func run() (err error) {
	clientURL, shared, err := parseFlags()
	if err != nil {
		return err
	}
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	// The test has only seen that the port was free. Connections wait in the listener's queue until the cluster is ready.
	listener, scheme, err := listen(clientURL)
	if err != nil {
		return err
	}
	defer listener.Close()
	dir, err := os.MkdirTemp(os.Getenv("OUT"), "cluster-")
	if err != nil {
		return err
	}
	flags := append(largecluster.Flags(strings.Split(os.Getenv("SPLITS"), ",")), shared...)
	cluster, err := proc.NewCluster(os.Getenv("BRAID_BIN"), dir, largecluster.Members, flags...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, discard(cluster)) }()
	backends, err := addListeners(cluster, scheme)
	if err != nil {
		return err
	}
	layout, err := start(cluster)
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	go serve(listener, layout, backends)
	fmt.Fprintln(os.Stderr, "ready to serve client requests")
	<-stopped.Done()

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, n := range cluster.Nodes {
		err = errors.Join(err, n.CheckRunning())
	}
	return errors.Join(err, layout.Check(ctx))
}

// listen also returns the scheme with which the members take the forwarded connections.
func listen(clientURL *url.URL) (_ net.Listener, scheme string, _ error) {
	if clientURL.Scheme == "unix" {
		listener, err := net.Listen("unix", clientURL.Host+clientURL.Path)
		return listener, "http", err
	}
	listener, err := net.Listen("tcp", clientURL.Host)
	return listener, clientURL.Scheme, err
}

// addListeners gives each member an address for the test's connections, which may use TLS where commands do not.
func addListeners(cluster *proc.Cluster, scheme string) (map[*proc.Node]string, error) {
	addrs, err := proc.FreeAddrs(len(cluster.Nodes))
	if err != nil {
		return nil, err
	}
	backends := map[*proc.Node]string{}
	for i, n := range cluster.Nodes {
		backends[n] = addrs[i]
		n.Args = append(slices.Clip(n.Args), "--listen-client-urls="+n.ClientURL()+","+scheme+"://"+addrs[i])
	}
	return backends, nil
}

func start(cluster *proc.Cluster) (*largecluster.Layout, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := cluster.Start(ctx); err != nil {
		return nil, err
	}
	return largecluster.Arrange(ctx, cluster)
}

// discard ends the members and keeps only their logs.
func discard(cluster *proc.Cluster) error {
	err := cluster.Kill()
	for _, n := range cluster.Nodes {
		err = errors.Join(err, os.RemoveAll(n.DataDir()))
	}
	return err
}

// serve forwards connections until the listener is closed. Most tests open only one, so the first turn is random.
func serve(listener net.Listener, layout *largecluster.Layout, backends map[*proc.Node]string) {
	for turn := rand.IntN(2 * (largecluster.Members - 1)); ; turn++ {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		go forward(client, backends[layout.Turn(turn)[0]])
	}
}

// forward copies in both directions. Whatever ends one connection ends the other, which is how the client learns of it.
func forward(client net.Conn, addr string) {
	defer client.Close()
	member, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	go func() {
		defer member.Close()
		_, _ = io.Copy(member, client)
	}()
	_, _ = io.Copy(client, member)
}
