package config

import (
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Member is one voter of the initial cluster.
type Member struct {
	ID       uint64
	Name     string
	PeerURLs []string // sorted
}

// Members returns the initial cluster in ascending order of ids. Ids are etcd's: the first eight
// bytes of the SHA-1 of the sorted peer URLs followed by the cluster token, so that every member
// of a cluster computes the same ones without talking to the others.
func (c *Config) Members() []Member {
	ms := make([]Member, 0, len(c.InitialCluster))
	for name, us := range c.InitialCluster {
		ms = append(ms, Member{ID: memberID(us, c.InitialClusterToken), Name: name, PeerURLs: sortedURLs(us)})
	}
	slices.SortFunc(ms, func(a, b Member) int {
		if a.ID != b.ID {
			if a.ID < b.ID {
				return -1
			}
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	})
	return ms
}

// MemberID is this node's id, 0 when its name is not in the initial cluster (Validate says so).
func (c *Config) MemberID() uint64 {
	us, ok := c.InitialCluster[c.Name]
	if !ok {
		return 0
	}
	return memberID(us, c.InitialClusterToken)
}

// ClusterID is the hash of all member ids, etcd's way.
func (c *Config) ClusterID() uint64 { return ClusterIDOf(c.Members()) }

// ClusterIDOf is the id of the cluster that the given members, sorted by id, bootstrap.
func ClusterIDOf(members []Member) uint64 {
	h := sha1.New()
	for _, m := range members {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], m.ID)
		h.Write(b[:])
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}

func memberID(us types.URLs, token string) uint64 {
	sum := sha1.Sum([]byte(strings.Join(sortedURLs(us), "") + token))
	return binary.BigEndian.Uint64(sum[:])
}

func sortedURLs(us types.URLs) []string {
	s := us.StringSlice()
	slices.Sort(s)
	return s
}

// checkCluster finds what is wrong with the initial cluster, in etcd's words where etcd has some.
func (c *Config) checkCluster() (errs []error) {
	switch d, err := &c.Discovery, c.Join.check(); {
	case err != nil || c.Join.Enabled():
		return []error{err}
	case d.V2URL != "":
		return []error{errors.New("v2 discovery (--discovery) is not supported: use --initial-cluster, --discovery-endpoints or --discovery-srv")}
	case len(d.Endpoints) > 0 && !c.NewCluster():
		return []error{errors.New("--discovery-endpoints only bootstraps a new cluster: to join an existing one, use the --initial-cluster that \"etcdctl member add\" prints")}
	case d.Enabled():
		return nil // checked once it is discovered
	}
	own, ok := c.InitialCluster[c.Name]
	if !ok {
		return append(errs, fmt.Errorf("couldn't find local name %q in the initial cluster configuration %q: "+
			"add %s=<peer URL> to --initial-cluster or correct --name", c.Name, c.InitialCluster.String(), c.Name))
	}
	listed, advertised := sortedURLs(own), sortedURLs(c.InitialAdvertisePeerURLs)
	// A joining member's URLs were given to "member add", so etcd does not compare them here.
	same := true
	if c.NewCluster() {
		var err error
		if same, err = sameAddresses(own, c.InitialAdvertisePeerURLs); err != nil {
			errs = append(errs, err)
		}
	}
	if same {
		advertised = listed // localhost and 127.0.0.1 are one place, as in etcd
	}
	for _, u := range listed {
		if !slices.Contains(advertised, u) {
			errs = append(errs, fmt.Errorf("--initial-cluster has %s=%s but missing from --initial-advertise-peer-urls=%s",
				c.Name, u, strings.Join(advertised, ",")))
		}
	}
	for _, u := range advertised {
		if !slices.Contains(listed, u) {
			errs = append(errs, fmt.Errorf("--initial-advertise-peer-urls has %s but missing from --initial-cluster=%s",
				u, types.URLsMap{c.Name: own}.String()))
		}
	}
	seen := map[string]string{}
	for _, m := range c.Members() {
		for _, u := range m.PeerURLs {
			if _, dup := seen[u]; dup {
				errs = append(errs, fmt.Errorf("initial cluster %s has duplicate url", c.InitialCluster))
				return errs
			}
			seen[u] = m.Name
		}
	}
	return errs
}
