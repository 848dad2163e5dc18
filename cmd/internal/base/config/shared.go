package config

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// SharedSettings returns the values of the flags that must be equal on all members, by name, for the doctor. It leaves
// out those with which this member asks for nothing. None may hold a secret, because monitoring users see them.
func (c *Config) SharedSettings() map[string]string {
	settings := map[string]string{}
	add := func(name string) { settings[name] = strings.ToValidUTF8(Lookup(name).value.get(c), "?") }
	add("region-split-bytes")
	add("region-leaders")
	add("store-repair-after")
	add("single-group")
	if c.RegionReplicasGiven {
		add("region-replicas")
	}
	if c.EnableTracing {
		add("distributed-tracing-service-name")
	}
	if len(c.SplitKeys) > 0 { // there can be thousands
		sum := sha256.Sum256([]byte(FormatSplitKeys(c.SplitKeys)))
		settings["region-split-keys"] = fmt.Sprintf("a list of %d with the hash %x", len(c.SplitKeys), sum[:4])
	}
	return settings
}
