// Command model checks the Promela models of the ordering protocol with Spin. docs/design/models.md describes them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

func main() {
	dir := flag.String("dir", "../../docs/design/models", "directory of the models")
	off := flag.String("off", "", "print the counterexample with this switch off, in place of the checks")
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), "usage: model [FLAGS] [MODEL...]")
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout, os.DirFS(*dir), flag.Args(), *off)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "model:", err)
		os.Exit(1)
	}
}

// run checks the named models, or all if there are no names.
func run(ctx context.Context, out io.Writer, sources fs.FS, names []string, off string) error {
	models, err := readModels(sources)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !slices.ContainsFunc(models, func(m model) bool { return m.name == name }) {
			return fmt.Errorf("there is no model %q", name)
		}
	}
	if len(names) > 0 {
		models = slices.DeleteFunc(models, func(m model) bool { return !slices.Contains(names, m.name) })
	}
	if off != "" {
		return printCounterexample(ctx, out, sources, models, off)
	}
	var failures []error
	for _, m := range models {
		err := withVerifier(ctx, sources, m.name, func(v verifier) error { return check(ctx, out, v, m) })
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", m.name, err))
		}
	}
	return errors.Join(failures...)
}

// check searches a model with all rules, and then without each.
func check(ctx context.Context, out io.Writer, v verifier, m model) error {
	whole, err := v.search(ctx, wholeModel)
	if err != nil {
		return err
	}
	if whole.violated != nothing {
		return errors.Join(fmt.Errorf("%s is violated", whole.violated), v.replay(ctx, out, wholeModel))
	}
	fmt.Fprintf(out, "%s: no violation in %d states, %.0f MiB, %.1f s of CPU\n", m.name, whole.states, whole.memoryMiB, whole.cpu.Seconds())
	var failures []error
	for _, name := range m.reaches {
		if !slices.Contains(whole.reached, name) {
			failures = append(failures, fmt.Errorf("%s is not reached", name))
			continue
		}
		fmt.Fprintf(out, "  reaches %s\n", name)
	}
	for _, s := range m.switches {
		got, err := v.searchWithout(ctx, s.number)
		if err != nil {
			return errors.Join(append(failures, fmt.Errorf("without %s: %w", s.name, err))...)
		}
		fmt.Fprintf(out, "  off %-18s breaks %-8s %8d states, %.1f s\n", s.name, got.violated, got.states, got.cpu.Seconds())
		if got.violated != s.breaks {
			failures = append(failures, fmt.Errorf("switching off %s breaks %s, want %s", s.name, got.violated, s.breaks))
		}
	}
	return errors.Join(failures...)
}

// printCounterexample uses the first model that has the switch.
func printCounterexample(ctx context.Context, out io.Writer, sources fs.FS, models []model, off string) error {
	for _, m := range models {
		i := slices.IndexFunc(m.switches, func(s ruleSwitch) bool { return s.name == off })
		if i < 0 {
			continue
		}
		return withVerifier(ctx, sources, m.name, func(v verifier) error {
			got, err := v.searchWithout(ctx, m.switches[i].number)
			if err != nil {
				return err
			}
			if got.violated == nothing {
				return fmt.Errorf("%s has no counterexample without %s", m.name, off)
			}
			fmt.Fprintf(out, "In the model %s, switching off %s breaks %s. The run that shows it:\n", m.name, off, got.violated)
			return v.replay(ctx, out, got.settings)
		})
	}
	return fmt.Errorf("no chosen model has the switch %q", off)
}
