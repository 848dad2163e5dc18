package chart

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/netns"
	tc "braid/cmd/tests/testcluster"
)

// kubelet runs pods as processes.
type kubelet struct {
	t   *testing.T
	net *netns.Net
	// dir has a directory for each ConfigMap, Secret and claim, and the file "hosts" in place of DNS.
	dir string
	// unlabelled gives new pods no zone, as Kubernetes does before 1.35.
	unlabelled bool
}

// pod is a running container.
type pod struct {
	*tc.Command
	name, addr string
	spec       container
}

// enter builds a container's root directory in $1 from triples of source, path and mode, and runs the arguments
// after "--" as the user $2. The system's libraries are there for a build that is linked dynamically.
const enter = `root=$1 user=$2; shift 2
bind() {
	if [ -d "$1" ]; then mkdir -p "$root$2"; else mkdir -p "$(dirname "$root$2")"; touch "$root$2"; fi
	mount --bind -o "$3" "$1" "$root$2"
}
umask 022
chmod 755 "$root"
for dir in /usr /lib /lib64; do [ ! -d $dir ] || bind $dir $dir ro; done
mkdir "$root/proc"
mount -t proc proc "$root/proc"
while [ "$1" != -- ]; do bind "$1" "$2" "$3"; shift 3; done
shift
exec chroot --userspec="$user" "$root" "$(command -v setpriv)" --pdeathsig KILL "$@"`

// source returns the directory of a ConfigMap, Secret or claim.
func (k *kubelet) source(kind, name string) string {
	dir := filepath.Join(k.dir, kind+"-"+name)
	tc.Must(k.t, os.MkdirAll(dir, 0o755))
	return dir
}

// store replaces the files of a ConfigMap or Secret atomically.
func (k *kubelet) store(kind, name string, files map[string]string) {
	for file, text := range files {
		path := filepath.Join(k.source(kind, name), file)
		tc.Must(k.t, os.WriteFile(path+".new", []byte(text), 0o644))
		tc.Must(k.t, os.Rename(path+".new", path))
	}
}

// volumes returns the directories of a pod's volumes by name.
func (k *kubelet) volumes(owner object, pod string) map[string]string {
	dirs := map[string]string{}
	for _, claim := range owner.Spec.VolumeClaimTemplates {
		dirs[claim.Metadata.Name] = k.source("claim", claim.Metadata.Name+"-"+pod)
	}
	for _, v := range owner.Spec.Template.Spec.Volumes {
		switch {
		case v.EmptyDir != nil:
			dirs[v.Name] = k.t.TempDir()
		case v.ConfigMap != nil:
			dirs[v.Name] = k.source("configmap", v.ConfigMap.Name)
		case v.Secret != nil:
			dirs[v.Name] = k.source("secret", v.Secret.SecretName)
		case v.PersistentVolumeClaim != nil:
			dirs[v.Name] = k.source("claim", v.PersistentVolumeClaim.ClaimName)
		}
	}
	return dirs
}

// environment returns a container's variables, and its arguments with them expanded.
func (k *kubelet) environment(c container, pod, zone string) (env, args []string) {
	fields := map[string]string{"metadata.name": pod, "metadata.labels['topology.kubernetes.io/zone']": zone}
	var references []string
	for _, v := range c.Env {
		value := strings.NewReplacer(references...).Replace(v.Value)
		if v.ValueFrom != nil && v.ValueFrom.SecretKeyRef != nil {
			ref := v.ValueFrom.SecretKeyRef
			value = string(tc.Value(os.ReadFile(filepath.Join(k.source("secret", ref.Name), ref.Key)))(k.t))
		} else if v.ValueFrom != nil {
			var known bool
			value, known = fields[v.ValueFrom.FieldRef.FieldPath]
			if !known {
				k.t.Fatalf("%s: the source of %s is not supported", pod, v.Name)
			}
		}
		env = append(env, v.Name+"="+value)
		references = append(references, "$("+v.Name+")", value)
	}
	for _, arg := range c.Args {
		args = append(args, strings.NewReplacer(references...).Replace(arg))
	}
	return env, args
}

// start runs an object's pod on a host of the network. Each host is a zone.
func (k *kubelet) start(owner object, name string, host int) *pod {
	t, spec := k.t, owner.Spec.Template.Spec
	c, user := spec.Containers[0], spec.SecurityContext
	words := append(k.net.Wrap(host), "unshare", "--mount", "sh", "-ec", enter, "enter", t.TempDir(), fmt.Sprint(user.RunAsUser, ":", user.RunAsGroup),
		filepath.Join(k.dir, "braid"), "/braid", "ro", filepath.Join(k.dir, "hosts"), "/etc/hosts", "ro")
	volumes := k.volumes(owner, name)
	for _, m := range c.VolumeMounts {
		if volumes[m.Name] == "" {
			t.Fatalf("%s: the volume %s is missing or not supported", name, m.Name)
		}
		tc.Must(t, os.Chown(volumes[m.Name], user.RunAsUser, user.RunAsGroup))
		mode := "rw"
		if m.ReadOnly {
			mode = "ro"
		}
		words = append(words, volumes[m.Name], m.MountPath, mode)
	}
	zone := fmt.Sprint("zone-", host)
	if k.unlabelled {
		zone = ""
	}
	env, args := k.environment(c, name, zone)
	cmd := bounds.Prepare(t, words[0], slices.Concat(words[1:], []string{"--", "/braid"}, args)...)
	cmd.Cmd.Env = append(cmd.Cmd.Env, env...)
	cmd.Start()
	t.Cleanup(func() {
		if out := cmd.Output(); t.Failed() {
			t.Logf("the log of %s ends with:\n%s", name, out[max(len(out)-logTailBytes, 0):])
		}
	})
	return &pod{cmd, name, k.net.Addr(host), c}
}

// logTailBytes is enough for the last dozen lines of a node.
const logTailBytes = 4096

func (p *pod) awaitReady() {
	p.T.Helper()
	if p.spec.ReadinessProbe == nil {
		p.T.Fatalf("%s has no readiness probe", p.name)
	}
	for _, probe := range []*probe{p.spec.LivenessProbe, p.spec.ReadinessProbe} {
		if probe == nil {
			continue
		}
		bounds.Eventually(p.T, p.name+probe.HTTPGet.Path, func(ctx context.Context) error {
			if p.Done() {
				p.T.Fatalf("%s has exited", p.name)
			}
			return get(ctx, p.url(probe.HTTPGet.Port)+probe.HTTPGet.Path)
		})
	}
}

// hostPort returns the address of a named port.
func (p *pod) hostPort(name string) string {
	p.T.Helper()
	for _, port := range p.spec.Ports {
		if port.Name == name {
			return fmt.Sprint(p.addr, ":", port.ContainerPort)
		}
	}
	p.T.Fatalf("%s has no port %q", p.name, name)
	return ""
}

func (p *pod) url(port string) string { return "http://" + p.hostPort(port) }

func get(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	return nil
}
