// Command image packs a static braid binary as a container image for `docker load`. It needs no container engine
// and no base image.
package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// uid is the customary unprivileged user and group of minimal images.
const uid = 65532

func main() {
	binary := flag.String("binary", "", "static Linux build of braid")
	arch := flag.String("arch", "amd64", "its architecture")
	tag := flag.String("tag", "braid:latest", "name of the image")
	out := flag.String("out", "braid.image.tar", "file to write")
	flag.Parse()
	if err := writeImage(*binary, *arch, *tag, *out); err != nil {
		log.Fatal("failed to build the image: ", err)
	}
}

func writeImage(binary, arch, tag, out string) error {
	ref, err := name.NewTag(tag)
	if err != nil {
		return err
	}
	layer, err := rootLayer(binary)
	if err != nil {
		return err
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: arch, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint:   []string{"/usr/bin/braid"},
			Env:          []string{"PATH=/usr/bin"},
			User:         fmt.Sprintf("%d:%d", uid, uid),
			WorkingDir:   "/var/lib/braid",
			Volumes:      map[string]struct{}{"/var/lib/braid": {}},
			ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}},
		},
	})
	if err != nil {
		return err
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		return err
	}
	return tarball.WriteToFile(out, ref, image)
}

func rootLayer(binary string) (v1.Layer, error) {
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, h := range []tar.Header{
		{Name: "tmp/", Mode: 0o1777},
		{Name: "var/", Mode: 0o755},
		{Name: "var/lib/", Mode: 0o755},
		{Name: "var/lib/braid/", Mode: 0o700, Uid: uid, Gid: uid},
		{Name: "usr/", Mode: 0o755},
		{Name: "usr/bin/", Mode: 0o755},
		{Name: "usr/bin/braid", Mode: 0o755, Size: int64(len(program))},
	} {
		if err := w.WriteHeader(&h); err != nil {
			return nil, err
		}
	}
	_, err = w.Write(program)
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil })
}
