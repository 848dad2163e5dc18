package membership

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestLocalCluster replaces the only original node of a trial cluster, with restarts in between.
func TestLocalCluster(t *testing.T) {
	t.Parallel()
	dir, endpoints := t.TempDir(), ""
	try := func(args ...string) (string, error) {
		return bounds.Run(t, tc.Braid(t), append([]string{"cluster", "--dir=" + dir}, args...)...).Result()
	}
	cluster := func(args ...string) {
		t.Helper()
		out, err := try(args...)
		tc.Must(t, err)
		if m := regexp.MustCompile(`ETCDCTL_ENDPOINTS=(.*)`).FindStringSubmatch(out); m != nil {
			endpoints = m[1]
		}
	}
	ctl := func(args ...string) string {
		t.Helper()
		out, err := etcdctl(t, append(args, "--endpoints="+endpoints)...)
		tc.Must(t, err)
		return out
	}
	cluster("start", "--nodes=1", fmt.Sprint("--base-port=", tc.FreePorts(t, 6)), multiGroup)
	defer cluster("stop")
	ctl("put", "key", "value")
	refused(t, "last node")(try("remove", "n1"))
	refused(t, `no node "n9"`)(try("remove", "n9"))
	cluster("add")
	cluster("stop")
	refused(t, "not running")(try("add"))
	cluster("start")
	cluster("remove", "n1")
	cluster("add")
	cluster("stop")
	cluster("start")
	if list := ctl("member", "list"); strings.Count(list, "false\n") != 2 || !strings.Contains(list, " n2,") || !strings.Contains(list, " n3,") {
		t.Errorf("want the voters n2 and n3:\n%s", list)
	}
	if got := ctl("get", "key"); got != "key\nvalue\n" {
		t.Errorf("read %q", got)
	}
}

func TestLocalClusterTakesNodeFlags(t *testing.T) {
	t.Parallel()
	bin, dir := tc.Braid(t), t.TempDir()
	port := tc.FreePorts(t, 2)
	bounds.Run(t, bin, "cluster", "start", "--dir", dir, "--region-replicas", "3", "--unsafe-no-fsync", "--nodes=1", fmt.Sprint("--base-port=", port), "--", "--zone=a").Text()
	defer func() { bounds.Run(t, bin, "cluster", "stop", "--dir", dir).Text() }()
	out := bounds.Run(t, bin, "store", "list", "-o", "json", fmt.Sprint("--endpoints=127.0.0.1:", port)).Text()
	if !strings.Contains(out, `"regionReplicas": 3`) {
		t.Errorf("the cluster ignored --region-replicas:\n%s", out)
	}
}
