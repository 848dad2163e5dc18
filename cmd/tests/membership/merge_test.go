package membership

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
)

func TestMerge(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	c.braid("scheduler", "pause") // only the test moves replicas
	c.awaitReplicas(3)
	id := func(i int) string { return fmt.Sprint(c.regions()[i].ID) }
	refused(t, "not adjacent")(c.tryBraid("region", "merge", id(0), id(2)))
	refused(t, "not found")(c.tryBraid("region", "merge", id(0), "999999"))
	refused(t, "with itself")(c.tryBraid("region", "merge", id(0), id(0)))
	refused(t, "no merge in progress")(c.tryBraid("region", "merge", id(0), "--cancel"))

	l := c.startLoad()
	for range 2 {
		left, right := id(0), id(1)
		var result struct {
			Left, Right, Region uint64
			State               string
		}
		l.planned("merge "+left+" and "+right, func() {
			must(t, json.Unmarshal([]byte(c.braid("region", "merge", right, left, "-o", "json")), &result))
		})
		eventually(t, "the merged region", func(context.Context) error {
			if got, want := fmt.Sprint(result), fmt.Sprintf("{%s %s %s finished}", left, right, id(0)); got != want {
				return fmt.Errorf("the result is %s, want %s", got, want)
			}
			return nil
		})
	}
	l.verify()
}
