package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	comparedKey       = "b/value"
	lastWithoutLedger = "0.8"
)

// rightValue is incompressible, so the engine's files hold it verbatim.
var rightValue = func() string {
	value := make([]byte, 8<<10)
	rand.NewChaCha8([32]byte{1}).Read(value)
	return string(value)
}()

// falsify changes the value in a member's files.
func (c *cluster) falsify(n *proc.Node) {
	c.T.Helper()
	c.awaitValue(n, true)
	c.falsifyFiles(n, "state/0*", rightValue[4000:4032])
	c.awaitValue(n, false)
}

// falsifyFiles restarts a member with a text changed. It adds CRC-32C's polynomial, so the checksums stay valid.
func (c *cluster) falsifyFiles(n *proc.Node, pattern, text string) {
	c.T.Helper()
	c.StopNodes(n)
	wrong := []byte(text)
	for i, b := range []byte{0xf1, 0x76, 0xec, 0x05, 0x01} {
		wrong[i] ^= b
	}
	for _, file := range tc.Value(filepath.Glob(filepath.Join(n.DataDir(), pattern)))(c.T) {
		if data := tc.Value(os.ReadFile(file))(c.T); bytes.Contains(data, []byte(text)) {
			tc.Must(c.T, os.WriteFile(file, bytes.ReplaceAll(data, []byte(text), wrong), 0o600))
		}
	}
	c.start(n)
}

func (c *cluster) awaitValue(n *proc.Node, right bool) {
	c.T.Helper()
	bounds.Eventually(c.T, fmt.Sprintf("the value on %s being right=%t", n.Name, right), func(ctx context.Context) error {
		resp, err := c.Client(n).Get(ctx, comparedKey, clientv3.WithSerializable())
		if err == nil && (len(resp.Kvs) != 1 || (string(resp.Kvs[0].Value) == rightValue) != right) {
			return errors.New("it is not")
		}
		return err
	})
}

// placeValue writes the value, and returns its region and the members with and without a replica.
func (c *cluster) placeValue() (region string, holders, others []*proc.Node) {
	c.awaitReplicas(3)
	c.Admin("scheduler", "pause")
	bounds.Eventually(c.T, "a put", func(ctx context.Context) error { return tc.ErrOf(c.KV().Put(ctx, comparedKey, rightValue)) })
	r := c.Regions()[1]
	for _, n := range c.Nodes {
		if r.Has(n.Name) {
			holders = append(holders, n)
		} else {
			others = append(others, n)
		}
	}
	return fmt.Sprint(r.ID), holders, others
}

// awaitVerify repeats braid region verify until it exits with a status, and returns its output.
func (c *cluster) awaitVerify(status int, args ...string) (out string) {
	c.T.Helper()
	bounds.Eventually(c.T, fmt.Sprint("exit status ", status), func(context.Context) error {
		cmd := c.Braid(append([]string{"region", "verify"}, args...)...)
		if cmd.Wait() != status {
			return errors.New(cmd.String())
		}
		out = cmd.Stdout()
		return nil
	})
	return out
}

func (c *cluster) restartWith(bin string, nodes ...*proc.Node) {
	for _, n := range nodes {
		c.StopNodes(n)
		c.use(n, bin)
		c.start(n)
	}
}

// restartAllWith stops every member before it starts them with another build.
func (c *cluster) restartAllWith(bin string) {
	c.StopNodes(c.Nodes...)
	for _, n := range c.Nodes {
		c.use(n, bin)
	}
	c.start(c.Nodes...)
}

func TestComparisonKeepsWrongValueFromSpreading(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	region, holders, others := c.placeValue()
	c.falsify(holders[0])
	c.Admin("region", "transfer", region, holders[0].Name)
	c.Admin("region", "move", region, holders[2].Name, others[0].Name, "--endpoints="+holders[1].ClientURL())
	for _, n := range []*proc.Node{others[0], holders[0], holders[1]} {
		c.awaitValue(n, true)
	}
}

// The wrong value has spread before the upgrade, so nothing shows which replicas are copies.
func TestComparisonAcrossReleases(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	region, holders, others := c.placeValue()
	wrong, right, copied := holders[0], holders[1], others[0]
	c.restartAllWith(release(t, lastWithoutLedger))
	c.falsify(wrong)
	c.Admin("region", "transfer", region, wrong.Name)
	c.Admin("region", "move", region, holders[2].Name, copied.Name)
	c.awaitValue(copied, false)

	c.restartAllWith(tc.Braid(t))
	bounds.Eventually(t, "an undecided difference", func(context.Context) error {
		if out := c.awaitVerify(3, "b/"); !strings.Contains(out, "may be copies") {
			return errors.New(out)
		}
		return nil
	})
	c.Braid("doctor").Exits(4, "replicas-differ|hold different data")
	c.awaitValue(right, true)

	c.Admin("region", "transfer", region, wrong.Name)
	c.Braid("region", "verify", "b/", "--keep="+right.Name).Exits(3, "first run: braid region transfer "+region+" "+right.Name)
	c.Admin("region", "transfer", region, right.Name)
	c.awaitVerify(0, "b/", "--keep="+right.Name)
	for _, n := range []*proc.Node{wrong, copied, right} {
		c.awaitValue(n, true)
	}
}

func TestComparisonCommand(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.AddFounders(7)
	c.RequireTLS("")
	c.start(c.Nodes...)
	c.enableAuth()
	_, holders, others := c.placeValue()
	outside := "--endpoints=" + others[len(others)-1].ClientURL()
	type report struct {
		Matching, Different, Incomplete int
		Regions                         []struct {
			Replicas []struct {
				StoreName, Error string
				Outlier          bool
			}
		}
	}
	neverCompared := func() int { return strings.Count(c.Admin("region", "list"), "never") }

	if r := tc.Parse[report](t, c.awaitVerify(0, "b/", "-o", "json", outside)); r.Matching != 1 || len(r.Regions) != 1 {
		t.Errorf("for one region: %+v", r)
	}
	if r := tc.Parse[report](t, c.awaitVerify(0, "-o", "json", outside)); r.Matching != len(prefixes) || neverCompared() != 0 {
		t.Errorf("for all regions: %+v, and %d were never compared", r, neverCompared())
	}
	c.Braid("region", "verify", asReader).Exits(1, "permission denied")
	c.Braid("region", "verify", `\q`).Exits(2, "invalid escape")
	c.Braid("region", "verify", "--keep=nobody").Exits(1, `"nobody"`)

	c.StopNodes(holders[2])
	if out := c.awaitVerify(1, "b/", outside); !strings.Contains(out, holders[2].Name+": the member is down") {
		t.Errorf("the output does not name the member that is down:\n%s", out)
	}
	c.start(holders[2])

	c.falsify(holders[0])
	r := tc.Parse[report](t, c.awaitVerify(3, "b/", "-o", "json", outside))
	for _, replica := range r.Regions[0].Replicas {
		if replica.Outlier != (replica.StoreName == holders[0].Name) {
			t.Errorf("%s is wrong, but: %+v", holders[0].Name, r)
		}
	}
	c.awaitValue(holders[0], true)
	c.awaitVerify(0, outside)
}
