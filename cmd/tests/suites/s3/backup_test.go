package s3

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

func TestPlain(t *testing.T) {
	s := newSite(t)
	s.proxy = server.TLSProxy(t)
	s.flags = []string{"--s3-endpoint=" + s.proxy.Endpoint()}
	s.backup().fails("certificate")
	s.flags = s.proxy.Flags()
	s.unreadable("is not a")
	s.backup().Succeeds()
	s.backup().fails("is not empty")
	s.verify().Succeeds()
	s.restores()
	if names, uploads := s.contents(); uploads > 0 || len(names) < 4 || !slices.Equal(names[:4], []string{"auth.zst", "leases.zst", "manifest.json", "range-000000.zst"}) {
		t.Errorf("objects %q, %d uploads", names, uploads)
	}
	_, decrypt := newKey(t)
	s.unreadable("not encrypted, but a key was given", decrypt)
}

// A plain backup has one format, wherever it was written.
func TestReleasesReadPlainBackups(t *testing.T) {
	releases, err := etcdbin.Releases()
	tc.Must(t, err)
	remote, local, downloaded := newSite(t), &site{t: t, url: t.TempDir()}, t.TempDir()
	remote.backup().Succeeds()
	local.backup().Succeeds()
	names, _ := remote.contents()
	for _, name := range names {
		data, err := server.Get(remote.prefix + "/" + name)
		tc.Must(t, err)
		tc.Must(t, os.WriteFile(filepath.Join(downloaded, name), data, 0o600))
	}
	for _, release := range releases[2:] { // a cluster can go back as far as 0.3
		t.Run(release.Commit[:7], func(t *testing.T) {
			old := tc.Value(release.Binary())(t)
			for _, dir := range []string{local.url, downloaded} {
				bounds.Run(t, old, "restore", dir, "--data-dir", t.TempDir()).Succeeds()
			}
		})
	}
}

func TestEncrypted(t *testing.T) {
	encrypt, decrypt := newKey(t)
	_, wrong := newKey(t)
	remote := newSite(t)
	for _, s := range []*site{remote, {t: t, url: t.TempDir()}} {
		s.backup(encrypt, "--range-bytes=4MiB").Succeeds()
		s.unreadable("pass the private key with --identity-file")
		s.unreadable("wrong key", wrong)
		s.verify(decrypt).Succeeds()
		s.restores(decrypt)
	}
	names, _ := remote.contents()
	for _, name := range names {
		data, err := server.Get(remote.prefix + "/" + name)
		tc.Must(t, err)
		if !bytes.HasPrefix(data, []byte("age-encryption.org/v1\n")) || bytes.Contains(data, []byte("confidential")) {
			t.Errorf("%s is in the clear", name)
		}
	}
}

func TestMissingAndDamagedObjects(t *testing.T) {
	_, identity := newKey(t)
	for _, key := range [][]string{nil, {identity}} {
		s := newSite(t)
		s.backup(append(key, "--range-bytes=4MiB")...).Succeeds()
		other, err := server.Get(s.prefix + "/range-000000.zst")
		tc.Must(t, err)
		names, _ := s.contents()
		for _, name := range []string{"manifest.json", "auth.zst", "leases.zst", names[len(names)-1]} {
			path := s.prefix + "/" + name
			valid, err := server.Get(path)
			tc.Must(t, err)
			tc.Must(t, server.Delete(path))
			s.unreadable(name, key...)
			variants := [][]byte{other}
			if len(valid) > 0 {
				flipped := bytes.Clone(valid)
				flipped[len(valid)*3/4] ^= 1
				variants = append(variants, flipped, valid[:len(valid)/2])
			}
			for _, data := range variants {
				tc.Must(t, server.Put(path, data))
				s.unreadable(name, key...)
			}
			tc.Must(t, server.Put(path, valid))
		}
		s.verify(key...).Succeeds()
	}
}

func TestWrongSettings(t *testing.T) {
	for _, c := range []struct{ env, want string }{
		{"AWS_SECRET_ACCESS_KEY=wrong", "rejected the credentials"},
		{"AWS_ACCESS_KEY_ID=wrong", "rejected the credentials"},
		{"AWS_SECRET_ACCESS_KEY= AWS_ACCESS_KEY_ID=", "no S3 credentials"},
	} {
		s := newSite(t)
		s.env = append(s.env, strings.Fields(c.env)...)
		s.backup().fails(c.want)
		s.unreadable(c.want)
		s.expectEmpty()
	}

	s := newSite(t)
	s.backup("--encrypt-to=").fails("--encrypt-to is empty")
	s.backup("--identity-file=").fails("--identity-file is empty")
	s.backup("--encrypt-to=age1typo").fails("not a valid age public key")
	s.expectEmpty()
	s.url = "s3:/" + s3server.Bucket
	s.backup().fails("is a local path")
	s.url = "s3://absent/x"
	s.backup().fails("bucket absent does not exist")
	s.unreadable("bucket absent does not exist")
}

func TestTwoWriters(t *testing.T) {
	s := newSite(t)
	first, second := s.backup(), s.backup()
	if a, b := first.Wait(), second.Wait(); (a == 0) == (b == 0) {
		t.Fatalf("exactly one must succeed:\n%s%s", first, second)
	}
	s.verify().Succeeds()
}
