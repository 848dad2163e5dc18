package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestWrongPermissionIsFound(t *testing.T) {
	t.Parallel()
	const prefix = "keys-of-one-tenant/"
	c := newCluster(t, multiGroup).bootstrap(3)
	c.ctl("role", "add", "tenant")
	c.ctl("role", "grant-permission", "tenant", "read", prefix, "--prefix")
	wrong := c.Nodes[2]
	bounds.Eventually(t, "the permission", func(context.Context) error {
		out, err := c.ctlAt(wrong, "role", "get", "tenant")
		if err == nil && !strings.Contains(out, prefix) {
			return errors.New(out)
		}
		return err
	})
	c.awaitVerify(0)

	c.falsifyFiles(wrong, "wal/0*", prefix)
	bounds.Eventually(t, "a finding that nobody asked for", func(context.Context) error {
		if cmd := c.Braid("doctor"); cmd.Wait() != 4 || !strings.Contains(cmd.Stdout(), "settings differ") {
			return errors.New(cmd.String())
		}
		return nil
	})
	if out := c.awaitVerify(3); !strings.Contains(out, wrong.Name+": ") {
		t.Errorf("the output does not single out %s:\n%s", wrong.Name, out)
	}
	c.ctl("put", "a/key", "no alarm is raised")

	c.killAndAwait(wrong)
	c.replace(wrong, wrong)
	c.awaitVerify(0)
}
