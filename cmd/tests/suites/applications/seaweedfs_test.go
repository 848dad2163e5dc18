package applications

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

const filerConfig = `
[leveldb2]
enabled = false

[etcd]
enabled = true
servers = %q
key_prefix = "seaweedfs."
username = %q
password = %q
tls_ca_file = %[4]q
tls_client_crt_file = %[4]q
tls_client_key_file = %[5]q
`

// The filer's key for a file is its directory, a zero byte and its name.
const filerPrefix = "seaweedfs./buckets/" + s3server.Bucket + "/files/"

// filerPath spreads files over two directories, and over both sides of a boundary in the first.
func filerPath(item int) string {
	return fmt.Sprintf("files/%s%04d", []string{"a/first", "a/second", "b/third"}[item%3], item)
}

func TestSeaweedFS(t *testing.T) {
	skipUnlessEnabled(t)
	onStores(t, tlsAndPassword, prefixed(filerPrefix, "a\x00first", "a\x00second", "b"), func(t *testing.T, c cluster) {
		as := c.Credentials()
		// The filer reads this file from its working directory.
		c.WriteFile("filer.toml", fmt.Appendf(nil, filerConfig, strings.Join(c.Endpoints(), ","), as.User, as.Password, as.CertFile, as.KeyFile))
		filer := tc.Value(s3server.New(c.Dir))(t)
		t.Cleanup(filer.Kill)
		w := startWriter(t, func(_ context.Context, item int) error { return filer.Put(filerPath(item), []byte(filerPath(item))) })
		c.killInTurn(w.await)
		acked := w.stop()

		c.awaitReads()
		deleted, kept := filerPath(acked[0]), acked[1:]
		tc.Must(t, filer.Delete(deleted))
		// The new process knows only what the store has.
		tc.Must(t, filer.Restart())
		listed := tc.Value(filer.List("files"))(t)
		if slices.Contains(listed, deleted) {
			t.Errorf("the deleted file %s is listed", deleted)
		}
		for _, item := range kept {
			path := filerPath(item)
			if !slices.Contains(listed, path) {
				t.Errorf("the acknowledged file %s is not listed", path)
			}
			content := tc.Value(filer.Get(path))(t)
			if string(content) != path {
				t.Errorf("%s holds %q", path, content)
			}
		}
	})
}
