package config

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The feature gates of etcd that have an effect.
const (
	setMemberLocalAddr  = "SetMemberLocalAddr"
	initialCorruptCheck = "InitialCorruptCheck"
	compactHashCheck    = "CompactHashCheck"
)

var activeGates = []string{setMemberLocalAddr, initialCorruptCheck, compactHashCheck}

// idleGates are the other feature gates of etcd 3.7 and 3.8, and why each has no effect.
var idleGates = map[string]string{
	"NonBlockingDefrag":            "defragmentation does not block requests",
	"StopGRPCServiceOnDefrag":      "defragmentation does not block requests",
	"TxnModeWriteWithSharedBuffer": whyBolt,
	"LeaseCheckpoint":              "remaining lease TTLs are always persisted",
	"LeaseCheckpointPersist":       "remaining lease TTLs are always persisted",
	"FastLeaseKeepAlive":           "renewals never go through Raft",
	"PriorityRequest":              "requests are not prioritized",
}

// featureGates reads a list of NAME=BOOL into what was set, by name.
func featureGates(s string) (map[string]bool, error) {
	var set map[string]bool
	for pair := range strings.SplitSeq(s, ",") {
		if pair = strings.TrimSpace(pair); pair == "" {
			continue
		}
		name, v, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("missing bool value for %s", name)
		}
		on, err := strconv.ParseBool(strings.TrimSpace(v))
		if err != nil {
			return nil, fmt.Errorf("invalid value of %s=%s", name, v)
		}
		name = strings.TrimSpace(name)
		if _, idle := idleGates[name]; !idle && !slices.Contains(activeGates, name) {
			return nil, fmt.Errorf("unrecognized feature gate: %s", name)
		}
		if set == nil {
			set = map[string]bool{}
		}
		set[name] = on
	}
	return set, nil
}

func formatGates(set map[string]bool) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(set)) {
		list = append(list, name+"="+strconv.FormatBool(set[name]))
	}
	return strings.Join(list, ",")
}

// idleGateNote says which of the gates in v have no effect, and why.
func idleGateNote(v string) string {
	set, err := featureGates(v)
	if err != nil {
		return "" // refused
	}
	var list []string
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if why := idleGates[name]; why != "" {
			list = append(list, name+": "+why)
		}
	}
	if len(list) == 0 {
		return ""
	}
	return "feature gates without effect: " + strings.Join(list, "; ")
}

// InitialCorruptCheck reports whether the node compares its replicas with their peers before it serves clients.
func (c *Config) InitialCorruptCheck() bool { return c.FeatureGates[initialCorruptCheck] }

// CompactHashCheckInterval is CompactHashCheckTime if its feature gate is on, and otherwise zero.
func (c *Config) CompactHashCheckInterval() time.Duration {
	if !c.FeatureGates[compactHashCheck] {
		return 0
	}
	return c.CompactHashCheckTime
}

// PeerLocalAddr is the address that peers are to be dialed from: with SetMemberLocalAddr the first
// address, not a loopback or unspecified one, among the advertised peer URLs. The invalid Addr
// leaves the choice to the system. It matters on a machine with several addresses where peers
// compare the address of the caller with its certificate.
func (c *Config) PeerLocalAddr() netip.Addr {
	if !c.FeatureGates[setMemberLocalAddr] {
		return netip.Addr{}
	}
	for _, u := range c.InitialAdvertisePeerURLs {
		if a, err := netip.ParseAddr(u.Hostname()); err == nil && !a.IsLoopback() && !a.IsUnspecified() {
			return a
		}
	}
	return netip.Addr{}
}
