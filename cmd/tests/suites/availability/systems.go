package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"

	"braid/cmd/tests/etcdbin"
)

// The names of the build under test and of etcd. Every other system is a release of Braid.
const underTest, etcd = "braid", "etcd"

// system is a server to measure. All but the build under test are controls.
type system struct {
	name, bin string
	// digest identifies the binary in saved results.
	digest string
}

func (s system) isBraid() bool { return s.name != etcd }

// findSystems takes names that are separated by commas, and builds the binaries that are not cached.
func findSystems(list string) (systems []system, err error) {
	if list == "both" {
		list = underTest + "," + etcd
	}
	for name := range strings.SplitSeq(list, ",") {
		if slices.ContainsFunc(systems, func(s system) bool { return s.name == name }) {
			return nil, fmt.Errorf("-system names %s twice", name)
		}
		bin, err := findBinary(name)
		if err != nil {
			return nil, fmt.Errorf("-system: %w", err)
		}
		program, err := os.ReadFile(bin)
		if err != nil {
			return nil, err
		}
		systems = append(systems, system{name, bin, fmt.Sprintf("%x", sha256.Sum256(program))})
	}
	return systems, nil
}

func findBinary(name string) (string, error) {
	switch name {
	case underTest:
		return etcdbin.Braid()
	case etcd:
		return etcdbin.Etcd()
	}
	release, err := etcdbin.FindRelease(name)
	if err != nil {
		return "", err
	}
	return release.Binary()
}

func (s system) flags(cell cell) []string {
	var flags []string
	if e := cell.condition.election; e > 0 {
		flags = append(flags, fmt.Sprint("--election-timeout=", e.Milliseconds()), fmt.Sprint("--heartbeat-interval=", e.Milliseconds()/20))
	}
	if !s.isBraid() {
		return flags
	}
	var splits []string
	for region := 1; region < cell.shape.nodes; region++ {
		splits = append(splits, key(region, ""))
	}
	replicas := 3
	if cell.condition.addsMember {
		replicas = 7 // a learner gets copies only while every voter holds every region
	}
	// Braid logs Raft's state changes, from which elections are counted, at the debug level.
	return append(flags, fmt.Sprint("--region-replicas=", replicas), "--region-leaders="+cell.shape.leaders,
		"--region-split-keys="+strings.Join(splits, ","), "--log-level=debug")
}
