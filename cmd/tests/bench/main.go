// Command bench builds Braid and etcd and runs `braid bench compare` with them. Every mode but
// compare selects one of its stages; README.md lists them.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"braid/cmd/tests/etcdbin"
)

var (
	mode    = flag.String("mode", "compare", "compare, idle, large, keepalives, leases or storm")
	braid   = flag.String("braid", "", "braid binary to measure (default: built from this repository)")
	etcd    = flag.String("etcd", "", "etcd binary (default: etcd "+etcdbin.Version+")")
	only    = flag.String("only", "", "run only this program, braid or etcd")
	out     = flag.String("out", "", "append the table to this file; mode compare replaces it, and writes JSON and SVG beside it")
	dir     = flag.String("dir", "", "folder for data (default: a temporary one)")
	nodes   = flag.Int("nodes", 3, "nodes of each program; mode leases uses one")
	value   = flag.Int("value", 256, "bytes of a value")
	regions = flag.Int("regions", 10_000, "regions (mode idle)")
	split   = flag.String("region-split-keys", "b,d,f,h,j,l", "the lease modes divide their keys evenly at this many boundaries")
)

func main() {
	// Stages take these under the same names.
	sizes := flag.NewFlagSet("", flag.ExitOnError)
	sizes.Int("rounds", 5, "rounds per program")
	sizes.Duration("duration", 10*time.Second, "measured time of a round, after warming up")
	sizes.Int("clients", 256, "concurrent clients")
	sizes.Int("conns", 16, "connections they share")
	sizes.Int("keys", 2_000_000, "keys written to (mode storm)")
	sizes.Int("leases", 10_000, "leases (modes keepalives, leases and storm)")
	sizes.Int("rate", 10_000, "keepalives per second (mode keepalives)")
	sizes.Float64("gib", 30, "GiB of values to write, before replication (mode large)")
	sizes.Duration("settle", 20*time.Second, "pause between writing and measuring (modes idle and large)")
	sizes.VisitAll(func(f *flag.Flag) { flag.Var(f.Value, f.Name, f.Usage) })
	flag.Parse()
	args, err := arguments(sizes)
	if err == nil {
		err = run(args)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// arguments translates the flags into those of `braid bench compare`, and builds etcd if it is needed.
func arguments(sizes *flag.FlagSet) (args []string, err error) {
	set := func(name, value string) {
		if value != "" {
			args = append(args, "--"+name+"="+value)
		}
	}
	switch *mode {
	case "compare":
	case "idle", "large":
		set("suite", "capacity")
		*only = "braid"
	case "keepalives", "leases", "storm":
		set("suite", "leases")
		*regions = 1 + len(strings.FieldsFunc(*split, func(r rune) bool { return r == ',' }))
		if *mode == "leases" {
			*nodes = 1
		}
	default:
		return nil, fmt.Errorf("no mode %q", *mode)
	}
	systems, ok := map[string]string{"": "multi,etcd", "braid": "multi", "etcd": "etcd"}[*only]
	if !ok {
		return nil, fmt.Errorf("-only must be braid or etcd, not %q", *only)
	}
	if *etcd == "" && *only != "braid" {
		if *etcd, err = etcdbin.Etcd(); err != nil {
			return nil, err
		}
	}
	set("braid", *braid)
	set("etcd", *etcd)
	set("dir", *dir)
	if *mode == "compare" {
		if base := strings.TrimSuffix(*out, ".md"); base != "" {
			set("keep", base+".json")
			set("plot", base+".svg")
			set("markdown", *out)
		}
		return append(args, flag.Args()...), nil
	}
	set("stages", *mode)
	set("systems", systems)
	set("nodes", strconv.Itoa(*nodes))
	set("regions", strconv.Itoa(*regions))
	set("value-size", strconv.Itoa(*value))
	sizes.VisitAll(func(f *flag.Flag) { set(f.Name, f.Value.String()) })
	return append(append(args, "--"), flag.Args()...), nil
}

func run(args []string) error {
	driver, err := etcdbin.Braid()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	cmd := exec.CommandContext(ctx, driver, append([]string{"bench", "compare", "-o", "markdown"}, args...)...)
	// In its own process group it gets Ctrl-C once. A second one would end it before it stops its clusters.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	var table bytes.Buffer
	cmd.Stdout, cmd.Stderr = io.MultiWriter(os.Stdout, &table), os.Stderr
	if err := cmd.Run(); err != nil || *out == "" || *mode == "compare" {
		return err
	}
	file, err := os.OpenFile(*out, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = table.WriteTo(file)
	return errors.Join(err, file.Close())
}
