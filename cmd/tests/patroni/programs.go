package patroni

import (
	"os/exec"
	"path/filepath"
	"testing"

	"braid/cmd/tests/install"
	tc "braid/cmd/tests/testcluster"
)

// Programs locates Patroni and PostgreSQL.
type Programs struct {
	patroni     []string // a command line
	env         []string
	postgresDir string
}

// OnPath returns the host's programs.
func OnPath(t *testing.T) Programs {
	postgres := tc.Value(exec.LookPath("postgres"))(t)
	postgres = tc.Value(filepath.EvalSymlinks(postgres))(t)
	return Programs{patroni: []string{"patroni"}, postgresDir: filepath.Dir(postgres)}
}

// Pinned installs the versions that the manual names. conda-forge has no Patroni, so it supplies only the compiled parts.
func Pinned(t *testing.T) Programs {
	dir := tc.Value(install.Public("patroni",
		install.Conda{"postgresql=17.10", "python=3.13", "psycopg2=2.9.10", "psutil=7", "pyyaml=6"},
		install.Debian{"patroni=4.0.7-*", "python3-etcd=0.4.5-*", "python3-dateutil", "python3-dnspython", "python3-urllib3"}))(t)
	bin := filepath.Join(dir, "bin")
	return Programs{patroni: []string{filepath.Join(bin, "python"), "-m", "patroni"}, env: []string{"PYTHONPATH=" + install.PythonPath(dir)}, postgresDir: bin}
}
