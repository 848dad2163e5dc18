//go:build linux

package kubenodes

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

const (
	repository = "localhost/kubernetes"
	pauseImage = repository + "/pause:3.10.1"
	// imagesRevision names the cached images. Raise it when their contents change.
	imagesRevision = "2"
	// BusyboxImage is on every node. It has sh, httpd, wget, nslookup and the other applets.
	BusyboxImage = "localhost/busybox:1"
)

// image is a container image of one layer.
type image struct {
	name       string
	entrypoint []string
	files      map[string]string // from the path in the image to the file on the host
	links      map[string]string // from the path in the image to its target
}

func (t tools) writeImages(ctx context.Context, dir string) error {
	busybox := map[string]string{"bin/busybox": filepath.Join(t.debian, "bin/busybox")}
	applets, err := Output(exec.CommandContext(ctx, busybox["bin/busybox"], "--list"))
	if err != nil {
		return err
	}
	links := map[string]string{}
	for _, applet := range strings.Fields(applets) {
		links["bin/"+applet] = "busybox"
	}
	delete(links, "bin/busybox")
	images := []image{
		{name: BusyboxImage, files: busybox, links: links},
		{name: pauseImage, files: busybox, entrypoint: []string{"/bin/busybox", "sleep", "inf"}},
		{name: repository + "/coredns:conda", files: map[string]string{"coredns": filepath.Join(t.programs, "coredns")}, entrypoint: []string{"/coredns"}},
	}
	for _, program := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"} {
		i := image{name: repository + "/" + program + ":v" + KubernetesVersion}
		if program == "kube-proxy" {
			i.files, i.links, err = t.iptables(ctx)
		} else {
			i.files, err = t.withLibraries(ctx, "/bin/true") // for the dynamic loader
		}
		if err != nil {
			return err
		}
		i.files["usr/local/bin/"+program] = filepath.Join(t.programs, program)
		images = append(images, i)
	}
	for _, i := range images {
		name, _, _ := strings.Cut(path.Base(i.name), ":")
		if err := i.write(filepath.Join(dir, name+".tar")); err != nil {
			return err
		}
	}
	return nil
}

// iptables returns the files and links of an image that runs iptables.
func (t tools) iptables(ctx context.Context) (files, links map[string]string, _ error) {
	extensions, err := fs.Glob(os.DirFS(t.debian), "usr/lib/*/xtables/*.so")
	if err != nil || len(extensions) == 0 {
		return nil, nil, errors.Join(errors.New("found no iptables extensions"), err)
	}
	if files, err = t.withLibraries(ctx, "/usr/sbin/xtables-nft-multi"); err != nil {
		return nil, nil, err
	}
	// Of the extensions that kube-proxy uses, only this one needs another library.
	more, err := t.withLibraries(ctx, path.Join("/", path.Dir(extensions[0]), "libxt_statistic.so"))
	maps.Copy(files, more)
	for _, file := range extensions {
		files[file] = filepath.Join(t.debian, file)
	}
	links = map[string]string{}
	for _, name := range []string{"iptables", "iptables-save", "iptables-restore"} {
		links["usr/sbin/"+name] = "xtables-nft-multi"
	}
	return files, links, err
}

// libraryPath finds the files in the output of ldd.
var libraryPath = regexp.MustCompile(`/\S+`)

// withLibraries returns the files of an image that runs one of Debian's programs.
func (t tools) withLibraries(ctx context.Context, program string) (map[string]string, error) {
	libraries, err := Output(exec.CommandContext(ctx, "chroot", t.debian, "ldd", program))
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for _, file := range append(libraryPath.FindAllString(libraries, -1), program) {
		target, err := Output(exec.CommandContext(ctx, "chroot", t.debian, "realpath", file))
		if err != nil {
			return nil, err
		}
		files[file[1:]] = filepath.Join(t.debian, strings.TrimSpace(target))
	}
	return files, nil
}

// write writes the image in the format of `docker save`.
func (i image) write(file string) (err error) {
	contents := map[string][]byte{}
	for name, source := range i.files {
		if contents[name], err = os.ReadFile(source); err != nil {
			return err
		}
	}
	layer, err := archive(contents, i.links)
	if err != nil {
		return err
	}
	entrypoint, err := json.Marshal(i.entrypoint)
	if err != nil {
		return err
	}
	saved, err := archive(map[string][]byte{
		"layer.tar":     layer,
		"manifest.json": fmt.Appendf(nil, `[{"Config": "config.json", "RepoTags": [%q], "Layers": ["layer.tar"]}]`, i.name),
		"config.json": fmt.Appendf(nil, `{"os": "linux", "architecture": %q, "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]},
			"config": {"Entrypoint": %s, "Env": ["PATH=/usr/local/bin:/usr/sbin:/bin"]}}`, runtime.GOARCH, sha256.Sum256(layer), entrypoint),
	}, nil)
	if err != nil {
		return err
	}
	return os.WriteFile(file, saved, 0o644)
}

func archive(files map[string][]byte, links map[string]string) ([]byte, error) {
	var buffer bytes.Buffer
	w := tar.NewWriter(&buffer)
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(files)) {
		errs = append(errs, w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))}))
		_, err := w.Write(files[name])
		errs = append(errs, err)
	}
	for _, name := range slices.Sorted(maps.Keys(links)) {
		errs = append(errs, w.WriteHeader(&tar.Header{Name: name, Mode: 0o777, Typeflag: tar.TypeSymlink, Linkname: links[name]}))
	}
	err := errors.Join(append(errs, w.Close())...)
	return buffer.Bytes(), err
}

// Load imports image archives on every node.
func (c *Cluster) Load(ctx context.Context, archives ...string) error {
	for _, n := range c.Nodes {
		for _, name := range archives {
			file, err := os.Open(name)
			if err != nil {
				return err
			}
			cmd := n.Command(ctx, "ctr", "-n", "k8s.io", "images", "import", "-")
			cmd.Stdin = file
			_, err = Output(cmd)
			if err := errors.Join(err, file.Close()); err != nil {
				return err
			}
		}
	}
	return nil
}

// LoadBraid packs a static braid binary as the release does, and loads the image. flags go to the packer.
func (c *Cluster) LoadBraid(ctx context.Context, binary, name string, flags ...string) error {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return err
	}
	root, err := Repository(ctx)
	if err != nil {
		return err
	}
	file := filepath.Join(c.dir, "braid.tar")
	args := []string{"run", "-C", filepath.Join(root, "cmd/dist/image"), ".", "-binary", binary, "-arch", runtime.GOARCH, "-tag", name, "-out", file}
	if _, err := Output(exec.CommandContext(ctx, "go", append(args, flags...)...)); err != nil {
		return err
	}
	return c.Load(ctx, file)
}

// LoadEtcd loads an image of an etcd binary, which may need the C library.
func (c *Cluster) LoadEtcd(ctx context.Context, binary, name string) error {
	files, err := c.tools.withLibraries(ctx, "/bin/true")
	if err != nil {
		return err
	}
	files["usr/local/bin/etcd"] = binary
	file := filepath.Join(c.dir, "etcd.tar")
	if err := (image{name: name, files: files}).write(file); err != nil {
		return err
	}
	return c.Load(ctx, file)
}

// Repository returns the root of Braid's source tree.
func Repository(ctx context.Context) (string, error) {
	module, err := Output(exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "braid/cmd/tests"))
	return filepath.Join(strings.TrimSpace(module), "..", ".."), err
}
