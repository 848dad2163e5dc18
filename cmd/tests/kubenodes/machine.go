//go:build linux

package kubenodes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

const hubAddr = "10.0.0.254"

// Machine is a node or the hub.
type Machine struct {
	Name, Addr string

	index   int // of a node, from 1
	cluster *Cluster
}

func (m *Machine) path(file string) string { return filepath.Join(m.cluster.dir, m.Name, file) }

// proc returns the directory of the machine's init in the host's /proc.
func (m *Machine) proc() (string, error) {
	pid, err := os.ReadFile(m.path("pid"))
	if err != nil {
		return "", fmt.Errorf("%s is not running: %w", m.Name, err)
	}
	// enter also checks that the ID still belongs to this machine.
	if _, err := Output(m.Command(context.Background(), "/bin/true")); err != nil {
		return "", fmt.Errorf("%s is not running: %w", m.Name, err)
	}
	return "/proc/" + strings.TrimSpace(string(pid)), nil
}

func (m *Machine) network() (string, error) {
	proc, err := m.proc()
	return proc + "/ns/net", err
}

// Boot starts the machine on its disk, unless it is running, and waits until systemd has started its services.
func (m *Machine) Boot(ctx context.Context) error {
	if _, err := m.proc(); err == nil {
		return nil
	}
	log, err := os.Create(m.path("boot.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command("bash", filepath.Join(m.cluster.dir, "boot"), m.cluster.dir, m.Name)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_ = cmd.Wait() // a machine ends only by being killed or by failing to boot, which the log explains
		cancel()
	}()
	err = Bounds.Retry(ctx, func(context.Context) error {
		proc, err := m.proc()
		if err != nil {
			return err
		}
		// Until systemd runs, the namespace may still have the host's root.
		if name, err := os.ReadFile(proc + "/comm"); string(name) != "systemd\n" {
			return errors.Join(errors.New("systemd is not running"), err)
		}
		_, err = m.Run(ctx, "systemctl is-active multi-user.target")
		return err
	})
	if err != nil {
		printed, readErr := os.ReadFile(log.Name())
		return errors.Join(fmt.Errorf("failed to boot %s: %w\n%s", m.Name, err, printed), readErr)
	}
	return nil
}

// Kill ends a node like a power cut: its peers see no connection close. Unlike one, it loses no unsynced write.
func (m *Machine) Kill(ctx context.Context) error {
	if _, err := m.cluster.Hub.Run(ctx, "ip link del "+m.Name); err != nil {
		return err
	}
	_, err := Output(exec.CommandContext(ctx, filepath.Join(m.cluster.dir, "down"), m.Name))
	return err
}

// Command runs a program on the machine, as root.
func (m *Machine) Command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, filepath.Join(m.cluster.dir, "enter"), append([]string{m.Name}, args...)...)
}

// Run runs a bash script on the machine until a command fails, and returns its standard output.
func (m *Machine) Run(ctx context.Context, script string) (string, error) {
	return Output(m.Command(ctx, "bash", "-e", "-o", "pipefail", "-c", script))
}

// WriteFile writes a file on the running machine, and creates its directory.
func (m *Machine) WriteFile(ctx context.Context, path, content string) error {
	cmd := m.Command(ctx, "install", "-D", "-m", "644", "/dev/stdin", path)
	cmd.Stdin = strings.NewReader(content)
	_, err := Output(cmd)
	return err
}

// maskedUnits would change the host's kernel, or have nothing to do here.
var maskedUnits = []string{
	"systemd-sysctl.service", "systemd-binfmt.service", "proc-sys-fs-binfmt_misc.automount", "proc-sys-fs-binfmt_misc.mount",
	"systemd-modules-load.service", "modprobe@.service", "systemd-pstore.service", "systemd-random-seed.service",
	"systemd-remount-fs.service", "systemd-repart.service", "systemd-firstboot.service", "systemd-logind.service",
	"sys-kernel-config.mount", "sys-kernel-debug.mount", "sys-kernel-tracing.mount", "sys-fs-fuse-connections.mount",
	"dev-hugepages.mount", "systemd-journald-audit.socket", "e2scrub_reap.service", "getty.target", "timers.target",
}

// configure writes the files in which the machine differs from the installed Debian.
func (m *Machine) configure() error {
	c := m.cluster
	hosts := "127.0.0.1 localhost\n" + hubAddr + " hub\n"
	balancer := balancerConfig
	for _, n := range c.Nodes {
		hosts += n.Addr + " " + n.Name + "\n"
		balancer += fmt.Sprintf("    server %s %s:6443\n", n.Name, n.Addr)
	}
	files := map[string]string{"etc/hostname": m.Name + "\n", "etc/hosts": hosts, "etc/resolv.conf": "", "etc/machine-id": fmt.Sprintf("%032x\n", m.index+1)}
	links := map[string]string{}
	for _, unit := range maskedUnits {
		links[unit] = "/dev/null"
	}
	if m == c.Hub {
		files["etc/haproxy/haproxy.cfg"] = balancer
		links["containerd.service"] = "/dev/null"
	} else {
		files["etc/containerd/config.toml"] = containerdConfig
		files["etc/cni/net.d/10-pods.conflist"] = fmt.Sprintf(cniConfig, m.index)
		files["etc/systemd/system/containerd.service.d/limits.conf"] = "[Service]\nOOMScoreAdjust=0\n"
		files["etc/systemd/system/kubelet.service"] = kubeletUnit
		links["multi-user.target.wants/kubelet.service"] = "../kubelet.service"
	}
	files["../settings"] = fmt.Sprintf("address=%s nodes=%d debian=%s programs=%s\n", m.Addr, len(c.Nodes), quote(c.tools.debian), quote(c.tools.programs))
	if err := os.MkdirAll(m.path("upper/etc/systemd/system/multi-user.target.wants"), 0o755); err != nil {
		return err
	}
	var errs []error
	for name, content := range files {
		path := m.path("upper/" + name)
		errs = append(errs, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644))
	}
	for name, target := range links {
		errs = append(errs, os.Symlink(target, m.path("upper/etc/systemd/system/"+name)))
	}
	return errors.Join(errs...)
}

func quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

const balancerConfig = `defaults
    mode tcp
    timeout connect 2s
    timeout client 1h
    timeout server 1h
    timeout check 30s
    option redispatch 1

listen kube-apiserver
    bind :6443
    option httpchk GET /readyz
    default-server check check-ssl verify none inter 2s rise 1 on-marked-down shutdown-sessions
`

const containerdConfig = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "` + pauseImage + `"
  restrict_oom_score_adj = true
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
`

const cniConfig = `{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {
  "type": "host-local", "dataDir": "/run/cni-ipam", "subnet": "10.244.%d.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
`

// kubeletUnit does what the unit of Kubernetes' packages does, but waits for kubeadm instead of failing in a loop.
const kubeletUnit = `[Unit]
After=containerd.service
ConditionPathExists=/var/lib/kubelet/config.yaml
StartLimitIntervalSec=0

[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/opt/kubernetes/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \
  --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
`
