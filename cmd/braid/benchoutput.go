package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/bench/render"
)

// checkOutputs finds flags that name an unwritable file, or the same one, before a long measurement.
func checkOutputs(cmd *cobra.Command, flags ...string) error {
	for _, flag := range flags {
		if path := cmd.Flag(flag).Value.String(); path != "" {
			if err := checkWritable(path); err != nil {
				return fmt.Errorf("--%s: %w", flag, err)
			}
		}
	}
	return checkDistinct(cmd, flags...)
}

func checkDistinct(cmd *cobra.Command, flags ...string) error {
	seen := map[string]string{}
	for _, flag := range flags {
		path := cmd.Flag(flag).Value.String()
		if path == "" {
			continue
		}
		abs, err := filepath.Abs(path)
		if err != nil {
			return fmt.Errorf("--%s: %w", flag, err)
		}
		if other, ok := seen[abs]; ok {
			return &config.UsageError{Msg: fmt.Sprintf("--%s and --%s name the same file", other, flag)}
		}
		seen[abs] = flag
	}
	return nil
}

// checkWritable leaves an existing file unchanged, and no new one behind.
func checkWritable(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), os.Remove(path))
	}
	if !info.Mode().IsRegular() && !info.IsDir() {
		return nil // opening a pipe could block, or end its reader
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// printResults writes a benchmark's results in the format of -o.
func printResults(w io.Writer, format string, r compare.Results) error {
	switch format {
	case "json":
		return printJSON(w, r)
	case "markdown":
		return render.Markdown(w, r)
	}
	return render.Text(w, r)
}

// renderFile writes a file unless its path is empty.
func renderFile(path string, write func(io.Writer) error) error {
	if path == "" {
		return nil
	}
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o644)
}
