package process

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestReplaceEtcdWithoutDataDir(t *testing.T) {
	t.Parallel()
	n := braidCluster(t, 1).Nodes[0]
	dir := t.TempDir()
	old := tc.New(t, bounds, tc.Etcd(t), 1)
	old.Nodes[0].Data = filepath.Join(dir, n.Name+".etcd")
	old.StartAll().StopNodes(old.Nodes...)

	flags := slices.DeleteFunc(n.Flags(), func(flag string) bool { return strings.HasPrefix(flag, "--data-dir=") })
	braid := bounds.Prepare(t, n.Bin, flags...)
	braid.Cmd.Dir = dir
	braid.Start().Fails("start with --data-dir=" + n.Name + ".etcd")
}

func TestWebPageCannotDelete(t *testing.T) {
	t.Parallel()
	n := braidCluster(t, 1).StartAll().Nodes[0]
	etcdctl(t, n, "put", "k", "v")
	req := tc.Value(http.NewRequestWithContext(bounds.Context(t), http.MethodPost, n.ClientURL()+"/v3/kv/deleterange", strings.NewReader(`{"key": "aw=="}`)))(t)
	req.Header.Set("Origin", "https://page.test")
	req.Header.Set("Content-Type", "text/plain")
	tc.Must(t, tc.Value(http.DefaultClient.Do(req))(t).Body.Close())
	checkValue(t, n, "k", "v")
}

func TestAnonymousPages(t *testing.T) {
	t.Parallel()
	c := braidCluster(t, 1)
	n := c.Nodes[0]
	n.Token, n.Args = "customers-token", append(n.Args, "--region-split-keys=/customers/m")
	c.StartAll()
	etcdctl(t, n, "put", "/customers/acme/k", "v")
	c.Admin("limit", "set", "/customers/*/", "--size=1KiB")
	c.EnableAuth("root")
	var pages string
	bounds.Eventually(t, "measuring the tenant", func(ctx context.Context) (err error) {
		pages, err = tc.Fetch(ctx, nil, n.ClientURL()+"/metrics")
		if !strings.Contains(pages, "\nbraid_tenant_quota_used_ratio{") {
			return errors.Join(errors.New("it has no series"), err)
		}
		return nil
	})
	pages += tc.Value(tc.Fetch(bounds.Context(t), nil, n.ClientURL()+"/debug/vars"))(t)
	for line := range strings.Lines(pages) {
		if strings.Contains(line, "customers") {
			t.Errorf("anyone can read %s", line)
		}
	}
}
