//go:build linux

// Package kubenodes runs Kubernetes clusters with real kubelets on one Linux machine, as root.
//
// Each machine is a Debian system under systemd, with namespaces and a cgroup of its own below the caller's. The
// nodes m1, m2, ... have the addresses 10.0.0.1, 10.0.0.2, ... The machine "hub" holds their bridge and balances
// their API servers. No route leads to the host or beyond, so images are built from binaries and loaded.
//
// A cluster is removed by Close, or when the process that made it ends in any way. With $KUBENODES_KEEP, it is kept
// in that directory instead, and the next run continues with it. There, NAME/enter runs a command on a machine, and
// NAME/down removes the cluster.
package kubenodes

import (
	"bytes"
	"context"
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	tc "braid/cmd/tests/testcluster"
)

//go:embed *.sh
var scripts embed.FS

// SharedMount is where every machine has the directory Cluster.Shared.
const SharedMount = "/shared"

// Cluster is a hub and its nodes.
type Cluster struct {
	Hub   *Machine
	Nodes []*Machine
	// Shared is a directory on the host's disk.
	Shared string
	// Kubeconfig is the administrator's, written by Init.
	Kubeconfig string

	dir      string
	tools    tools
	guardian *exec.Cmd // nil for a kept cluster
	lifeline io.Closer // the guardian removes the cluster when this closes
}

// Boot installs what is missing and boots a hub and nodes, with containerd and Kubernetes' images but no cluster yet.
func Boot(ctx context.Context, name string, nodes int) (_ *Cluster, err error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("real kubelets need root")
	}
	c := &Cluster{}
	c.tools, err = installTools(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.create(name); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	c.Shared = filepath.Join(c.dir, "shared")
	c.Kubeconfig = filepath.Join(c.Shared, "admin.conf")
	c.Hub = &Machine{Name: "hub", Addr: hubAddr, cluster: c}
	for i := 1; i <= nodes; i++ {
		c.Nodes = append(c.Nodes, &Machine{Name: fmt.Sprint("m", i), Addr: fmt.Sprint("10.0.0.", i), index: i, cluster: c})
	}
	for _, m := range append([]*Machine{c.Hub}, c.Nodes...) {
		if err := c.Once("configure-"+m.Name, m.configure); err != nil {
			return nil, err
		}
		if err := m.Boot(ctx); err != nil {
			return nil, err
		}
	}
	return c, c.Once("images", func() error { return c.Load(ctx, c.tools.images...) })
}

// create makes the cluster's directory, or finds a kept one.
func (c *Cluster) create(name string) (err error) {
	keep := os.Getenv("KUBENODES_KEEP")
	if keep == "" {
		c.dir, err = os.MkdirTemp("", "kubenodes-"+name+"-")
	} else {
		c.dir, err = filepath.Abs(filepath.Join(keep, name))
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(c.dir, "shared"), 0o755); err != nil {
		return err
	}
	if err := c.Once("create", c.writeScripts); err != nil || keep != "" {
		return err
	}
	// Its own session keeps the guardian from the terminal's Ctrl-C.
	c.guardian = exec.Command("bash", "-c", `read -r _; exec "$0"`, filepath.Join(c.dir, "down"))
	c.guardian.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	c.guardian.Stderr = os.Stderr
	if c.lifeline, err = c.guardian.StdinPipe(); err != nil {
		return err
	}
	return c.guardian.Start()
}

func (c *Cluster) writeScripts() error {
	for _, name := range []string{"boot", "down", "enter"} {
		script, err := scripts.ReadFile(name + ".sh")
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(c.dir, name), script, 0o755); err != nil {
			return err
		}
	}
	cgroups, err := childCgroups("kubenodes-" + rand.Text()[:8])
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.dir, "cgroups"), []byte(strings.Join(cgroups, "\n")+"\n"), 0o644)
}

// childCgroups returns the path that a child of this process's cgroup has in each hierarchy.
func childCgroups(name string) (paths []string, _ error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(own, []byte("0::")) {
		// With cgroup v2 alone, a cgroup that has processes cannot give controllers to a child.
		return []string{filepath.Join("/sys/fs/cgroup", name)}, nil
	}
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		mount := filepath.Join("/sys/fs/cgroup", strings.TrimPrefix(fields[1], "name="))
		if fields[1] == "" {
			mount = "/sys/fs/cgroup/unified"
		}
		if _, err := os.Stat(mount); err == nil {
			paths = append(paths, filepath.Join(mount, fields[2], name))
		}
	}
	if len(paths) == 0 {
		return nil, errors.New("no cgroup hierarchy is mounted below /sys/fs/cgroup")
	}
	return paths, nil
}

// Close removes the cluster, unless it is kept.
func (c *Cluster) Close() error {
	if c.guardian == nil {
		return nil
	}
	return errors.Join(c.lifeline.Close(), c.guardian.Wait())
}

// Once runs a step, unless it succeeded in an earlier run on a kept cluster.
func (c *Cluster) Once(step string, run func() error) error {
	done := filepath.Join(c.dir, step+".done")
	if _, err := os.Stat(done); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := run(); err != nil {
		return err
	}
	return os.WriteFile(done, nil, 0o644)
}

// Command runs a program of the host on the hub's network, which reaches nodes, pods and Services. kubectl and helm
// are in its PATH, and use the cluster.
func (c *Cluster) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	network, err := c.Hub.network()
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + network, program}, args...)...)
	cmd.Err = errors.Join(cmd.Err, err)
	cmd.Env = append(os.Environ(), "PATH="+c.tools.programs+":"+os.Getenv("PATH"), "KUBECONFIG="+c.Kubeconfig,
		"KUBECACHEDIR="+filepath.Join(c.dir, "kubectl"), "NO_PROXY=*", "no_proxy=*")
	for _, home := range []string{"HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"} {
		cmd.Env = append(cmd.Env, home+"="+filepath.Join(c.dir, "helm"))
	}
	return cmd
}

// Kubectl returns kubectl's standard output.
func (c *Cluster) Kubectl(ctx context.Context, args ...string) (string, error) {
	return Output(c.Command(ctx, "kubectl", args...))
}

// Apply creates or updates the objects of a manifest.
func (c *Cluster) Apply(ctx context.Context, manifest string) error {
	cmd := c.Command(ctx, "kubectl", "apply", "-f", "-")
	cmd.Stdin = strings.NewReader(manifest)
	_, err := Output(cmd)
	return err
}

// Dial connects from the hub to the IP address and port of a node, pod or Service.
func (c *Cluster) Dial(ctx context.Context, address string) (conn net.Conn, err error) {
	network, err := c.Hub.network()
	if err != nil {
		return nil, err
	}
	if host, _, _ := net.SplitHostPort(address); net.ParseIP(host) == nil {
		return nil, fmt.Errorf("%q is not an IP address and port", address) // a name would be resolved on the host
	}
	namespace, err := os.Open(network)
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}()
	<-done
	return conn, err
}

// Output runs a command and returns its standard output. An error includes all that the command printed.
func Output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, 5*time.Second
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", strings.Join(cmd.Args, " "), err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

// Patience bounds every wait. It is long, because several control planes may share two cores.
const Patience = 10 * time.Minute

// Bounds poll less and less often, to leave the cores to the control planes.
var Bounds = tc.Bounds{Timeout: Patience, Interval: 100 * time.Millisecond, IntervalMax: 3 * time.Second}
