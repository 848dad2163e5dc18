//go:build linux

package testcluster

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
)

// WithDefaults adds the flags that args lacks. Repeating a flag would not do, since lists add up.
func WithDefaults(args []string, defaults ...string) []string {
	args = slices.Clone(args)
	for _, flag := range defaults {
		name, _, _ := strings.Cut(flag, "=")
		if !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg+"=", name+"=") }) {
			args = append(args, flag)
		}
	}
	return args
}

// ConnectFlags returns the flags with which braid and etcdctl reach some nodes.
func (c *Cluster) ConnectFlags(nodes ...*proc.Node) []string {
	flags := append(c.CertFlags("--"), "--endpoints="+strings.Join(URLs(nodes...), ","))
	if c.Config.Username != "" {
		flags = append(flags, "--user="+c.Config.Username+":"+c.Config.Password)
	}
	return flags
}

// Braid starts a command of the build under test, by default against the running nodes.
func (c *Cluster) Braid(args ...string) *Command {
	c.T.Helper()
	return c.Bounds.Run(c.T, Braid(c.T), WithDefaults(args, slices.Concat(c.Flags, c.ConnectFlags(c.Running()...))...)...)
}

// Admin returns the output of a command that must succeed, and that elections may delay.
func (c *Cluster) Admin(args ...string) string {
	c.T.Helper()
	return c.Braid(WithDefaults(args, append(slices.Clone(c.Flags), "--command-timeout=1m")...)...).Text()
}

// Parse decodes the JSON that a command has printed.
func Parse[V any](t *testing.T, text string) (v V) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return v
}

// StoreList is the output of braid store list.
type StoreList struct {
	ClusterVersion, RegionReplicas int
	Stores                         []Store
}

// Store is an entry of a StoreList.
type Store struct {
	ID                  uint64
	Name, State, PDRole string
	Alive               bool
	Replicas, Leaders   int
}

// Stores runs braid store list.
func (c *Cluster) Stores() StoreList {
	c.T.Helper()
	return Parse[StoreList](c.T, c.Admin("store", "list", "-o", "json"))
}

// Region is the placement of a region. It leaves out the leader, so that an election does not change it.
type Region struct {
	ID, Epoch uint64
	Peers     []Peer
}

// Peer is a replica of a region.
type Peer struct {
	Store           uint64
	StoreName, Role string
}

// Has reports whether a node has a replica of the region.
func (r Region) Has(node string) bool {
	return slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.StoreName == node })
}

// HasVoters reports whether the region has so many voters, and no other replica.
func (r Region) HasVoters(count int) bool {
	return len(r.Peers) == count && !slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.Role != "voter" })
}

// Regions runs braid region list.
func (c *Cluster) Regions() []Region {
	c.T.Helper()
	return Parse[struct{ Regions []Region }](c.T, c.Admin("region", "list", "-o", "json")).Regions
}

// StandbyStatus is the output of braid standby status.
type StandbyStatus struct {
	Phase, Problem                         string
	Revision, SourceRevision, LagRevisions int64
	LagSeconds                             float64
	UsersCurrent                           bool
	Leases, SourceMembers                  int
}

// StandbyStatus runs braid standby status. A failed standby is no error.
func (c *Cluster) StandbyStatus() (status StandbyStatus, err error) {
	err = c.Braid("standby", "status", "-o", "json").Decode(&status)
	return status, err
}
