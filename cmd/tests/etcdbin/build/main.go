// Command build puts etcd, etcdctl and braid into the cache directory and prints where they are.
// With -older it builds the servers of etcd's earlier lines instead, and with -released Braid's releases. Arguments
// add single releases, such as previous or 0.8.
package main

import (
	"flag"
	"fmt"
	"os"

	"braid/cmd/tests/etcdbin"
)

type program struct {
	name  string
	build func() (string, error)
}

func main() {
	older := flag.Bool("older", false, "build the servers of etcd's earlier lines instead")
	released := flag.Bool("released", false, "build Braid's releases instead")
	flag.Parse()
	programs := []program{{"etcd", etcdbin.Etcd}, {"etcdctl", etcdbin.Etcdctl}, {"braid", etcdbin.Braid}}
	if *older {
		programs = nil
		for _, version := range etcdbin.OlderVersions {
			programs = append(programs, program{"etcd-" + version, func() (string, error) { return etcdbin.OlderEtcd(version) }})
		}
	}
	if *released {
		releases, err := etcdbin.Releases()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		programs = nil
		for _, r := range releases {
			programs = append(programs, program{r.Commit, r.Binary})
		}
	}
	for _, name := range flag.Args() {
		release, err := etcdbin.FindRelease(name)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		programs = append(programs, program{release.Commit, release.Binary})
	}
	status := 0
	for _, program := range programs {
		path, err := program.build()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			status = 1
			continue
		}
		fmt.Printf("%s %s\n", program.name, path)
	}
	os.Exit(status)
}
