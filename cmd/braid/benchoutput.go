package main

import (
	"bytes"
	"io"
	"os"

	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/bench/render"
)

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
