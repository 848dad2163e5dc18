package recovery

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestNoRoomForReplicas recovers a region that no other member has room for.
func TestNoRoomForReplicas(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	value := make([]byte, 1<<20)
	rand.Read(value)
	c.put(c.parts[3].key("large"), string(value))
	c.awaitApplied(c.ring[3], c.parts[3].key("large"))
	c.KillNodes(c.ring...)
	survivors := c.ring[:4]
	for _, n := range survivors {
		n.Args = append(n.Args, fmt.Sprint("--disk-headroom-bytes=", 1<<60))
	}
	c.StartNodes(survivors...)
	c.recover(c.ring[4:], "--yes", "--accept-loss").Succeeds()

	id := c.Regions()[3].ID
	const reason = "the target store has no disk space for a copy"
	get := func(path string) func() string {
		return func() (pages string) {
			for _, n := range survivors {
				pages += tc.Value(tc.Fetch(t.Context(), nil, n.ClientURL()+path))(t)
			}
			return pages
		}
	}
	finding := fmt.Sprintf(`(?s)too few voters in \d+ regions?: %s.{0,100}1 of 3 voters in region (\d+, )*%d\b`, reason, id)
	for _, source := range []struct {
		name, want string
		read       func() string
	}{
		{"store list", fmt.Sprintf(`region %d: %s \(\w+\)`, id, reason), func() string { return c.Admin("store", "list") }},
		{"the metrics", fmt.Sprintf(`braid_region_missing_voters\{reason="%s",region="%d"\} 2`, reason, id), get("/metrics")},
		{"the doctor", finding, func() string { return c.Braid("doctor").Exits(4) }},
		{"the status page", finding, get("/status/view")},
	} {
		bounds.Eventually(t, source.name, func(context.Context) error {
			if text := source.read(); !regexp.MustCompile(source.want).MatchString(text) {
				return fmt.Errorf("no match for %s in:\n%.3000s", source.want, text)
			}
			return nil
		})
	}
}
