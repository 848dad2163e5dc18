package membership

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestMerge(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	c.Admin("scheduler", "pause") // only the test moves replicas
	c.awaitReplicas(3)
	id := func(i int) string { return fmt.Sprint(c.Regions()[i].ID) }
	refused(t, "not adjacent")(c.Braid("region", "merge", id(0), id(2)).Result())
	refused(t, "not found")(c.Braid("region", "merge", id(0), "999999").Result())
	refused(t, "with itself")(c.Braid("region", "merge", id(0), id(0)).Result())
	refused(t, "no merge in progress")(c.Braid("region", "merge", id(0), "--cancel").Result())

	l := c.startLoad()
	for range 2 {
		left, right := id(0), id(1)
		var result struct {
			Left, Right, Region uint64
			State               string
		}
		l.planned("merge "+left+" and "+right, func() {
			tc.Must(t, json.Unmarshal([]byte(c.Admin("region", "merge", right, left, "-o", "json")), &result))
		})
		bounds.Eventually(t, "the merged region", func(context.Context) error {
			if got, want := fmt.Sprint(result), fmt.Sprintf("{%s %s %s finished}", left, right, id(0)); got != want {
				return fmt.Errorf("the result is %s, want %s", got, want)
			}
			return nil
		})
	}
	l.verify()
}
