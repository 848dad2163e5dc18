package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"braid/cmd/internal/bench"
	"braid/cmd/internal/bench/compare"
	"braid/cmd/internal/config"
)

// compareCommand is `braid bench compare`.
func compareCommand() *cobra.Command {
	var o compare.Options
	var etcd, before, keep, plot, output string
	var systems []string
	var quiet bool
	c := &cobra.Command{
		Use:   "compare",
		Short: "compare multi-group mode, single-group mode and etcd on this machine",
		Long: "Start local Braid clusters in multi-group and single-group mode, and optionally etcd (--etcd) and\n" +
			"another Braid build (--before). Run a suite of workloads on each in turn and print one table.\n" +
			"The readme suite has these stages:\n\n" + compare.StageHelp("readme") +
			"\nWith --etcd, the table also shows the goals for multi-group mode, mostly as ratios to etcd, and\n" +
			"whether they were met. `make binaries` in cmd/tests builds etcd and prints its path.\n" +
			"\nServers and clients share the machine, so ratios are more reliable than absolute rates.",
		Args: exactArgs(0),
	}
	fs := c.Flags()
	fs.StringVar(&o.Suite, "suite", "readme", "suite to run: "+strings.Join(compare.Suites(), ", "))
	fs.StringSliceVar(&o.Stages, "stages", nil, "run only these stages")
	fs.StringVar(&etcd, "etcd", "", "etcd binary to compare with")
	fs.StringVar(&before, "before", "", "another build of braid to compare with")
	fs.StringSliceVar(&systems, "systems", nil, "systems to measure: multi, single, before, etcd (default all; before and etcd if their binaries are given)")
	fs.IntSliceVar(&o.Nodes, "nodes", []int{3, 1}, "sizes of the clusters")
	fs.IntVar(&o.Rounds, "rounds", 5, "rounds of each system")
	fs.Float64Var(&o.Scale, "scale", 1, "factor for durations and data sizes; 0.1 takes minutes instead of hours")
	fs.StringVar(&o.Dir, "dir", "", "data directory, removed afterwards (default: a temporary one)")
	fs.StringVar(&keep, "keep", "", "JSON file that accumulates results, so that stages can be run separately")
	fs.StringVar(&plot, "plot", "", "plot the ratios to etcd (or else to single-group mode) in this SVG file")
	fs.StringVarP(&output, "write-out", "o", "table", "output format: table, markdown or json")
	fs.BoolVarP(&quiet, "quiet", "q", false, "print only the table")
	c.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if output != "table" && output != "json" && output != "markdown" {
			return &config.UsageError{Msg: fmt.Sprintf("--write-out must be table, markdown or json, not %q", output)}
		}
		if o.Systems, err = compareSystems(systems, before, etcd); err != nil {
			return err
		}
		if err := o.Validate(); err != nil {
			return &config.UsageError{Msg: config.OneLine(err)}
		}
		t := &compare.Table{}
		if keep != "" {
			if t, err = compare.Load(keep); err != nil {
				return err
			}
		}
		if o.Dir == "" {
			if o.Dir, err = os.MkdirTemp("", "braid-compare-"); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
		}
		o.Command = commandLine(os.Args[1:])
		o.Bar = bench.NewBar(cmd.ErrOrStderr())
		if !quiet {
			o.Note = func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) }
		}
		ctx, stop := interruptible(cmd.Context())
		defer stop()
		runErr := compare.Run(ctx, o, t)
		if ctx.Err() != nil && errors.Is(runErr, context.Canceled) {
			runErr = errors.New("interrupted; stages that were not finished are missing")
		}
		if len(t.Rows) == 0 && runErr != nil {
			return runErr
		}
		// What was measured before an interrupt or a failure is shown all the same.
		if keep != "" {
			runErr = errors.Join(runErr, t.Save(keep))
		}
		if plot != "" {
			var picture bytes.Buffer
			runErr = errors.Join(runErr, t.Plot(&picture), os.WriteFile(plot, picture.Bytes(), 0o644))
		}
		switch out := cmd.OutOrStdout(); output {
		case "json":
			return errors.Join(runErr, printJSON(out, t))
		case "markdown":
			return errors.Join(runErr, t.Markdown(out))
		default:
			return errors.Join(runErr, t.Print(out))
		}
	}
	return c
}

// commandLine is what a table says of its origin; where files lie on this machine is left out.
func commandLine(args []string) string {
	line := "braid"
	for _, a := range args {
		flag, path, found := strings.Cut(a, "=")
		if !found {
			flag, path = "", a
		}
		a = filepath.Base(path)
		if found {
			a = flag + "=" + a
		}
		line += " " + a
	}
	return line
}

// compareSystems turns names into programs.
func compareSystems(names []string, before, etcd string) ([]compare.System, error) {
	binaries := map[string]string{compare.Before: before, compare.Etcd: etcd}
	if len(names) == 0 {
		names = []string{compare.Multi, compare.Single}
		if before != "" {
			names = append(names, compare.Before)
		}
		if etcd != "" {
			names = append(names, compare.Etcd)
		}
	}
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find this program: %w", err)
	}
	var systems []compare.System
	for _, name := range names {
		switch name {
		case compare.Multi, compare.Single:
			systems = append(systems, compare.System{Name: name, Binary: self})
		case compare.Before, compare.Etcd:
			binary := binaries[name]
			if binary == "" {
				return nil, &config.UsageError{Msg: fmt.Sprintf("--systems names %s: say with --%[1]s where its binary is", name)}
			}
			if _, err := os.Stat(binary); err != nil {
				return nil, &config.UsageError{Msg: fmt.Sprintf("--%s: %v", name, err)}
			}
			systems = append(systems, compare.System{Name: name, Binary: binary})
		default:
			return nil, &config.UsageError{Msg: fmt.Sprintf("there is no system %q: multi, single, before, etcd", name)}
		}
	}
	return systems, nil
}
