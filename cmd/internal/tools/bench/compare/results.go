package compare

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"braid/cmd/internal/tools/bench/render"
)

// Results are what a benchmark has measured. Their JSON form is both the result file and the output of -o json.
type Results interface {
	render.Report
	// HasResults reports whether anything was measured.
	HasResults() bool
}

// ErrOtherResults is returned before any measurement, and leaves the results unchanged.
var ErrOtherResults = errors.New("nothing was measured: the kept results are of another build, or of other sizes or times; remove the file or name another")

// Load reads a result file into r. It leaves r empty if there is no such file, or no path.
func Load(path string, r Results) error {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields() // Save would replace another program's file
	err = d.Decode(r)
	if err == nil && d.More() {
		err = errors.New("more data follows")
	}
	if err == nil {
		err = checkLoaded(r)
	}
	if err != nil {
		return fmt.Errorf("%s is not a result file of this benchmark and release; remove it or name another: %w", path, err)
	}
	return nil
}

// checkLoaded finds the gaps that would break the rendering of results.
func checkLoaded(r Results) error {
	switch r := r.(type) {
	case *Table:
		return r.checkComplete()
	case *ScaleReport:
		return r.checkComplete()
	}
	return nil
}

// Save writes a result file.
func Save(path string, r Results) error {
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(path, b)
}

// replaceFile writes a line of text so that an interruption leaves the old file or the new one.
func replaceFile(path string, b []byte) error {
	err := os.WriteFile(path+".tmp", append(b, '\n'), 0o644)
	if err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}
