package generations

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// Ids without an account, so that the test shares no files with a real user.
const serviceUser, serviceGroup = 54321, 54322

func TestOfflineCommandsKeepOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	t.Parallel()
	c := tc.New(t, bounds, tc.Braid(t), 2)
	bin, backup := filepath.Join(c.Dir, "braid"), filepath.Join(c.Dir, "backup")
	bounds.Run(t, "install", c.Bin, bin).Text() // the build may be in root's home
	tc.Must(t, os.Chmod(c.Dir, 0o711))
	mkdir := func(dir string) {
		tc.Must(t, os.Mkdir(dir, 0o700))
		tc.Must(t, os.Chown(dir, serviceUser, serviceGroup))
	}
	for _, n := range c.Nodes {
		mkdir(n.Dir)
		n.Bin = bin
		n.Wrap = []string{"setpriv", fmt.Sprint("--reuid=", serviceUser), fmt.Sprint("--regid=", serviceGroup), "--clear-groups", "--pdeathsig=keep"}
	}
	c.StartAll()
	tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), historyKey, latest)))
	c.Admin("backup", backup)
	c.KillNodes(c.Nodes...)

	n, from := c.Nodes[0], "--from="+c.Nodes[1].DataDir()
	n.InitialCluster = ""
	asRoot := func(args ...string) {
		bounds.Run(t, c.Bin, append(args, "--data-dir="+n.DataDir())...).Text()
		for _, n := range c.Nodes {
			tc.Must(t, filepath.Walk(n.DataDir(), func(path string, info fs.FileInfo, err error) error {
				if err != nil {
					return err
				}
				owner := info.Sys().(*syscall.Stat_t)
				if owner.Uid != serviceUser || owner.Gid != serviceGroup {
					return fmt.Errorf("after braid %v, %s belongs to %d:%d", args, path, owner.Uid, owner.Gid)
				}
				return nil
			}))
		}
	}
	serveAndWipe := func() {
		c.StartNodes(n)
		if tc.Value(c.KV().Get(bounds.Context(t), historyKey))(t).Count != 1 {
			t.Fatal("the key is gone")
		}
		c.Wipe(n)
	}
	asRoot("debug", "verify")
	asRoot("recover", from, "--dry-run")
	asRoot("recover", from, "--to-backup="+backup+"-recovered")
	asRoot("recover", from, "--yes")
	serveAndWipe()
	asRoot("restore", backup)
	asRoot("debug", "verify")
	serveAndWipe()
	mkdir(n.DataDir())
	asRoot("restore", backup)
	serveAndWipe()
	if !*all {
		return
	}

	// Root may lack the right to give files away. Both commands then name the remedy.
	bounds.Run(t, "setpriv", "--bounding-set=-chown", "--inh-caps=-chown", c.Bin, "restore", backup, "--data-dir="+n.DataDir()).Succeeds(`warning: run "chown -R"`)
	remedy := fmt.Sprintf("chown -R %d:%d %s/", serviceUser, serviceGroup, n.DataDir())
	bounds.Run(t, n.Wrap[0], slices.Concat(n.Wrap[1:], []string{bin}, n.Flags())...).Fails(regexp.QuoteMeta(remedy))
	bounds.Run(t, "sh", "-c", remedy).Text()
	serveAndWipe()

	nested := "--data-dir=" + filepath.Join(n.DataDir(), "new", "parents")
	bounds.Run(t, c.Bin, "restore", bin, nested).Fails()
	bounds.Run(t, c.Bin, "restore", backup, nested).Text()
	n.Args = append(n.Args, nested)
	serveAndWipe()
}
