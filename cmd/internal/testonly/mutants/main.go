// Command mutants runs the tests that use mutants, in the module of the current directory. The mutants are the tables
// of this package. It adds them all to one build through an overlay, each behind a switch of package mutant.
//
// Its arguments go to go test, and may select other packages and tests:
//
//	cmd/dist/go run ./cmd/internal/testonly/mutants ./cmd/internal/testonly/sim -v -sim.mutant=earlyack
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	module := os.DirFS(".")
	files, err := mutate(module, table)
	if err != nil {
		return err
	}
	packages, tests, err := findTests(module)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "./") }) {
		packages = nil
	}
	dir, err := os.MkdirTemp("", "braid-mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	overlay, err := writeOverlay(dir, files)
	if err != nil {
		return err
	}
	flags := []string{"test", "-vet=off", "-overlay", overlay, "-run", "^(" + strings.Join(tests, "|") + ")$"}
	cmd := exec.Command("go", slices.Concat(flags, packages, args)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// writeOverlay stores files below dir, and returns the path for go's -overlay flag.
func writeOverlay(dir string, files map[string][]byte) (string, error) {
	replace := map[string]string{}
	for name, src := range files {
		replace[name] = filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(replace[name], src, 0o644); err != nil {
			return "", err
		}
	}
	data, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, data, 0o644)
}
