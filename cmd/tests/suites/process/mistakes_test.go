package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func unstartedBraid(t *testing.T) *tc.Cluster {
	if !isBraid(t) {
		t.Skip("tests Braid's own commands and messages")
	}
	return tc.New(t, bounds, tc.Braid(t), 1)
}

func TestRestoreOfTwoPrefixesChangesNothing(t *testing.T) {
	c := unstartedBraid(t).StartAll()
	repository := filepath.Join(c.Dir, "repository")
	tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), "/t/a/key", "old")))
	revision := tc.Value(c.KV().Put(bounds.Context(t), "/t/b/key", "old"))(t).Header.Revision
	c.Braid("backup", "--continuous", repository, "--work-dir", t.TempDir())
	restore := func(flags ...string) *tc.Command {
		return c.Braid(append([]string{"restore", repository, fmt.Sprint("--to-revision=", revision), "--prefix=/t/a/"}, flags...)...)
	}
	bounds.Eventually(t, "the backup", func(context.Context) error { return tc.ErrOf(restore("--dry-run").Result()) })
	tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), "/t/b/key", "new")))
	restore("--prefix=/t/b/", "--yes").Exits(2, "--prefix is given more than once")
	if kvs := tc.Value(c.KV().Get(bounds.Context(t), "/t/b/key"))(t).Kvs; string(kvs[0].Value) != "new" {
		t.Errorf("the refused restore left %v", kvs)
	}
}

func TestMistakesInLimits(t *testing.T) {
	c := unstartedBraid(t).StartAll()
	for _, step := range []struct{ put, args, warning string }{
		{"", "early/ --weight 2", ""},
		{"/tenants/a/key", "/tenants/a/ --rate 2000/s --size 1MiB", ""},
		{"", "/tenants/new/ --weight 2", ""},
		{"", "tenants/a/ --weight 2", `did you mean "/tenants/a/"`},
		{"", "tenants/new/ --weight 2", `did you mean "/tenants/new/"`},
		{"", "/tenants/b/ --size 2", "only 2 bytes"},
		{"vault/key", "/vault/ --weight 2", `did you mean "vault/"`},
		{"", "other/ --weight 2", ""},
	} {
		if step.put != "" {
			tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), step.put, "value")))
		}
		set := c.Braid(strings.Fields("limit set " + step.args)...)
		if set.Wait() != 0 || !strings.Contains(set.Stderr(), step.warning) || step.warning == "" && strings.Contains(set.Stderr(), "did you mean") {
			t.Errorf("want the warning %q from %s", step.warning, set)
		}
	}
	c.Braid("limit", "list").Succeeds(" 2000/s ")
}

func TestRemovedLimitLeavesNoTenant(t *testing.T) {
	c := unstartedBraid(t).StartAll()
	tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), "/a/key", "value")))
	c.Braid("limit", "set", "/a/", "--size=1MiB").Succeeds()
	bounds.Eventually(t, "the tenant is listed", func(context.Context) error {
		if list := c.Braid("limit", "list"); list.Wait() != 0 || !strings.Contains(list.Stderr(), `tenant "/a/"`) {
			return errors.New(list.String())
		}
		return nil
	})
	if remove := c.Braid("limit", "remove", "/a/"); remove.Wait() != 0 || strings.Contains(remove.Output(), "/a/") {
		t.Error(remove)
	}
}

func TestEmptyCAFileIsNamed(t *testing.T) {
	c := unstartedBraid(t)
	c.RequireTLS("")
	c.StartAll()
	empty := "--cacert=" + c.WriteFile("empty.pem", nil)
	c.Braid("store", "list", empty).Fails("empty.pem holds no certificate")
	c.Braid("store", "list", empty, "--insecure-skip-tls-verify").Succeeds()
}

func TestHintQuotesTheDirectory(t *testing.T) {
	c := unstartedBraid(t)
	bounds.Run(t, c.Bin, "cluster", "status", "--dir", filepath.Join(c.Dir, "my cluster")).Fails(`--dir '.*/my cluster'`)
}

func TestNewNodeLogsOneVersionStep(t *testing.T) {
	c := unstartedBraid(t).StartAll()
	const raised = "raised cluster version"
	bounds.Eventually(t, raised, func(context.Context) error {
		log := string(tc.Value(os.ReadFile(c.Nodes[0].LogPath()))(t))
		if !strings.Contains(log, raised) {
			return errors.New(log)
		}
		if strings.Contains(log, `"to":2`) || strings.Count(log, raised) != 1 {
			t.Error(log)
		}
		return nil
	})
}
