package recovery

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"

	"braid/cmd/tests/proc"
)

// TestNoRoomForReplicas recovers a region that no other member has room for.
func TestNoRoomForReplicas(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	value := make([]byte, 1<<20)
	rand.Read(value)
	c.put(c.parts[3].key("large"), string(value))
	c.awaitApplied(c.ring[3], c.parts[3].key("large"))
	c.kill(c.ring...)
	survivors := &proc.Cluster{Nodes: c.ring[:4]}
	for _, n := range survivors.Nodes {
		n.Args = append(n.Args[:len(n.Args):len(n.Args)], fmt.Sprint("--disk-headroom-bytes=", 1<<60))
	}
	must(t, survivors.Start(bounded(t)))
	c.recover(c.ring[4:], "--yes", "--accept-loss").succeeds()

	id := c.regions()[3].ID
	const reason = "the target store has no disk space for a copy"
	get := func(path string) func() string {
		return func() (pages string) {
			for _, n := range survivors.Nodes {
				resp, err := http.Get(n.ClientURL() + path)
				must(t, err)
				page, err := io.ReadAll(resp.Body)
				must(t, err)
				must(t, resp.Body.Close())
				pages += string(page)
			}
			return pages
		}
	}
	finding := fmt.Sprintf(`(?s)too few voters in \d+ regions?: %s.{0,100}1 of 3 voters in region (\d+, )*%d\b`, reason, id)
	for _, source := range []struct {
		name, want string
		read       func() string
	}{
		{"store list", fmt.Sprintf(`region %d: %s \(\w+\)`, id, reason), func() string { return c.braid("store", "list") }},
		{"the metrics", fmt.Sprintf(`braid_region_missing_voters\{reason="%s",region="%d"\} 2`, reason, id), get("/metrics")},
		{"the doctor", finding, func() string { return c.start("doctor").exits(4) }},
		{"the status page", finding, get("/status/view")},
	} {
		eventually(t, source.name, func() error {
			if text := source.read(); !regexp.MustCompile(source.want).MatchString(text) {
				return fmt.Errorf("no match for %s in:\n%.3000s", source.want, text)
			}
			return nil
		})
	}
}
