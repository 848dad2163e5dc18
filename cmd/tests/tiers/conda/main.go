// Command conda installs a package of conda-forge into the tests' cache, and prints the directory of its programs.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	"braid/cmd/tests/install"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: conda PACKAGE VERSION")
		os.Exit(2)
	}
	name, version := os.Args[1], os.Args[2]
	dir, err := install.Cached(name, install.Conda{name + "=" + version})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(filepath.Join(dir, "bin"))
}
