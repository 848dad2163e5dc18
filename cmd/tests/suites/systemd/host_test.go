package systemd

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// patience bounds a command or a wait.
const patience = 2 * time.Minute

// host is a container that runs systemd. Its user namespace has no privilege over the machine, and its network reaches
// only the other hosts of the test.
type host struct {
	t             *testing.T
	name, address string
	root          string
	bridge        string // id of the process whose network namespace has the bridge
	boots         int

	init   *proc.Program // nil while the host is off
	cgroup string
}

// startHosts boots hosts m1, m2, ... at 10.0.0.1, 10.0.0.2, ..., which are the names and addresses in the manual.
func startHosts(t *testing.T, n int) (hosts []*host) {
	if !*enable {
		t.Skip("run make systemd")
	}
	if os.Geteuid() != 0 {
		t.Fatal("the tests need root")
	}
	t.Parallel()
	base, err := debian()
	tc.Must(t, err)
	sleep := exec.Command("sleep", "infinity")
	sleep.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder := tc.Value(proc.Supervise(sleep, proc.KeepOpen(os.Stderr)))(t)
	t.Cleanup(func() { kill(t, holder) })
	bridge := strconv.Itoa(holder.PID())
	tc.Must(t, onMachine("nsenter", "--net", "--target", bridge, "ip", "link", "add", "br0", "up", "type", "bridge"))
	for i := 1; i <= n; i++ {
		h := &host{t: t, name: fmt.Sprint("m", i), address: fmt.Sprint("10.0.0.", i), root: filepath.Join(t.TempDir(), "root"), bridge: bridge}
		tc.Must(t, onMachine("cp", "-a", base, h.root))
		t.Cleanup(func() {
			if t.Failed() && h.init != nil {
				out, err := h.try("systemctl list-jobs; journalctl --lines 15 --unit 'braid*' | cut -c -400")
				t.Logf("journal of %s (%v):\n%s", h.name, err, out)
			}
			h.kill()
		})
		h.boot()
		hosts = append(hosts, h)
	}
	return hosts
}

func startHost(t *testing.T) *host { return startHosts(t, 1)[0] }

func kill(t *testing.T, p *proc.Program) {
	if err := p.Alive(); err != nil {
		t.Error(err)
	}
	tc.Must(t, p.Kill())
}

// ownCgroup returns the test's directory in the cgroup v2 hierarchy. Hosts run below it and stay in the test's v1
// cgroups, so that the limits of both apply to them.
func ownCgroup(t *testing.T) string {
	mounts, err := exec.Command("findmnt", "--noheadings", "--first-only", "--types", "cgroup2", "--output", "TARGET").Output()
	if err != nil {
		t.Fatalf("failed to find a mounted cgroup2 file system: %v", err)
	}
	groups, err := os.ReadFile("/proc/self/cgroup")
	tc.Must(t, err)
	_, own, _ := strings.Cut("\n"+string(groups), "\n0::")
	return filepath.Join(strings.TrimSpace(string(mounts)), strings.TrimSpace(own))
}

// boot starts systemd, and waits until the boot is complete.
func (h *host) boot() {
	t := h.t
	t.Helper()
	var err error
	h.cgroup, err = os.MkdirTemp(ownCgroup(t), "braid-systemd-")
	tc.Must(t, err)
	tc.Must(t, os.Chmod(h.cgroup, 0o755))
	cgroup, err := os.Open(h.cgroup)
	tc.Must(t, err)
	defer cgroup.Close()

	cmd := exec.Command("./boot", h.root, h.name, h.address)
	ids := []syscall.SysProcIDMap{{Size: 1 << 16}}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET |
			syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Unshareflags: syscall.CLONE_NEWCGROUP, UseCgroupFD: true, CgroupFD: int(cgroup.Fd()),
		Setsid: true,
	}
	// The container's processes inherit its output, so neither stream may be a pipe that the exit waits for.
	cmd.Stderr = os.Stderr
	discard := tc.Value(os.OpenFile(os.DevNull, os.O_WRONLY, 0))(t)
	plugged, err := cmd.StdinPipe()
	tc.Must(t, err)
	h.init = tc.Value(proc.Supervise(cmd, discard))(t)
	h.boots++
	port := fmt.Sprint(h.name, "-", h.boots) // the kernel removes the last boot's port in the background
	tc.Must(t, onMachine("nsenter", "--net", "--target", h.bridge,
		"ip", "link", "add", port, "up", "master", "br0", "type", "veth", "peer", "name", "eth0", "address", fmt.Sprintf("02:00:00:00:00:%02x", h.name[1]), "netns", h.pid()))
	_, err = io.WriteString(plugged, "\n")
	tc.Must(t, err)
	// Until then, a command would see the machine's files.
	tc.Must(h.t, bounds.Retry(interrupted, func(context.Context) error {
		name, err := os.ReadFile("/proc/" + h.pid() + "/comm")
		if err == nil && string(name) != "systemd\n" {
			return fmt.Errorf("process 1 is %s", name)
		}
		return err
	}))
	h.await("systemctl is-active multi-user.target")
}

func (h *host) pid() string { return strconv.Itoa(h.init.PID()) }

// kill ends all of the host's processes at once.
func (h *host) kill() {
	if h.init != nil {
		kill(h.t, h.init)
	}
	h.removeCgroup()
}

// shutDown lets systemd stop the units and exit.
func (h *host) shutDown() {
	h.t.Helper()
	const poweroff = syscall.Signal(34 + 4) // SIGRTMIN+4
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	// The kernel reports the power-off of a container as a signal, so the exit status says nothing.
	err := h.init.End(ctx, poweroff)
	h.removeCgroup()
	if err != nil {
		h.t.Fatalf("%s did not shut down: %v", h.name, err)
	}
}

func (h *host) removeCgroup() {
	if h.init = nil; h.cgroup == "" {
		return
	}
	var dirs []string
	tc.Must(h.t, filepath.WalkDir(h.cgroup, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	}))
	for _, dir := range slices.Backward(dirs) {
		tc.Must(h.t, os.Remove(dir))
	}
	h.cgroup = ""
}

// try runs a script as the host's root, without a terminal or input.
func (h *host) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(interrupted, patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--all", "--root", "--wd", "--target", h.pid(), "bash", "-euo", "pipefail", "-c", "cd /root\n"+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s", h.name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (h *host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	tc.Must(h.t, err)
	return out
}

func (h *host) want(script, want string) {
	h.t.Helper()
	if got := h.run(script); got != want {
		h.t.Fatalf("%s: %s printed %q, want %q", h.name, script, got, want)
	}
}

// wantRefusal runs a script that must fail with a message.
func (h *host) wantRefusal(script, message string) {
	h.t.Helper()
	if out, err := h.try(script); err == nil || !strings.Contains(out, message) {
		h.t.Fatalf("%s: %s printed %q (%v), want a failure with %q", h.name, script, out, err, message)
	}
}

// bounds are for waits that use interrupted in place of the test's context.
var bounds = tc.Bounds{Timeout: patience, Interval: 300 * time.Millisecond}

// await repeats a script until it succeeds.
func (h *host) await(script string) {
	h.t.Helper()
	tc.Must(h.t, bounds.Retry(interrupted, func(context.Context) error { _, err := h.try(script); return err }))
}

// awaitLog waits for a text in a unit's journal.
func (h *host) awaitLog(unit, text string) {
	h.t.Helper()
	h.await(fmt.Sprintf("journalctl --unit %s | grep --count --fixed-strings -- '%s'", unit, text))
}

func (h *host) awaitReady() {
	h.t.Helper()
	h.await("curl -fsS -m 5 http://127.0.0.1:2379/readyz")
}

func (h *host) property(unit, name string) string {
	h.t.Helper()
	return h.run("systemctl show --value --property " + name + " " + unit)
}

// add appends to a file, which keeps its owner and mode as under an editor.
func (h *host) add(path, text string) {
	h.t.Helper()
	h.run(fmt.Sprintf("mkdir -p %s\ncat >>%s <<'END'\n%s\nEND", filepath.Dir(path), path, text))
}

// upload makes a package the only one in root's home directory.
func (h *host) upload(find func() (string, error)) {
	h.t.Helper()
	path, err := find()
	tc.Must(h.t, err)
	h.run("rm -f ./*.deb")
	tc.Must(h.t, onMachine("cp", path, filepath.Join(h.root, "root")))
}

func (h *host) install(find func() (string, error)) {
	h.t.Helper()
	h.upload(find)
	h.run("apt install --yes --allow-downgrades ./braid_*.deb")
}

// join configures the member with the example in the package's configuration file.
func (h *host) join() {
	h.t.Helper()
	h.run(fmt.Sprintf(`sed -i -E 's/^#ETCD_/ETCD_/; /^ETCD_INITIAL_CLUSTER=/!{s/=m1$/=%s/; s/10\.0\.0\.1/%s/}' /etc/default/braid`, h.name, h.address))
}
