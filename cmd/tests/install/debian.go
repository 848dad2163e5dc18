package install

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	debianRelease = "trixie" // Debian 13
	debianKeyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
)

// Debian lists packages of Debian 13, which are unpacked without their dependencies. They must not need that release's
// C libraries. NAME=VERSION-* pins the upstream version; an exact pin would vanish with Debian's next security update.
type Debian []string

// PythonPath returns where the Python modules of Debian's packages are in an installation.
func PythonPath(dir string) string { return filepath.Join(dir, "debian/usr/lib/python3/dist-packages") }

func (d Debian) pins() string { return debianRelease + " " + strings.Join(d, " ") }

func (d Debian) install(dir string) error {
	work, err := os.MkdirTemp("", "braid-apt-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	err = d.download(work)
	if err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(work, "*.deb"))
	if err != nil {
		return err
	}
	err = os.MkdirAll(dir, 0o755)
	if err != nil {
		return err
	}
	for _, file := range files {
		err = run(dir, "dpkg-deb", "--extract", file, "debian")
		if err != nil {
			return err
		}
	}
	return nil
}

// download keeps apt's state in work, so it needs no root and leaves the host's package lists alone.
func (d Debian) download(work string) error {
	mirror, err := debianMirror()
	if err != nil {
		return err
	}
	sources := filepath.Join(work, "sources.list")
	err = errors.Join(
		os.MkdirAll(filepath.Join(work, "lists", "partial"), 0o755),
		os.WriteFile(sources, fmt.Appendf(nil, "deb [signed-by=%s target=Packages] %s %s main\n", debianKeyring, mirror, debianRelease), 0o644))
	if err != nil {
		return err
	}
	apt := func(args ...string) error {
		options := []string{"-o", "Dir::Etc::SourceList=" + sources, "-o", "Dir::Etc::SourceParts=-",
			"-o", "Dir::State=" + work, "-o", "Dir::State::status=" + os.DevNull, "-o", "Dir::Cache=" + work}
		return run(work, "apt-get", append(options, args...)...)
	}
	err = apt("update", "--error-on=any")
	if err != nil {
		return err
	}
	return apt(append([]string{"download"}, d...)...)
}

// debianMirror returns $DEBIAN_MIRROR, or else the mirror that the host uses.
func debianMirror() (string, error) {
	if mirror := os.Getenv("DEBIAN_MIRROR"); mirror != "" {
		return mirror, nil
	}
	out, err := exec.Command("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)", "Component: main").Output()
	if err != nil {
		return "", fmt.Errorf("failed to list apt's sources: %w", err)
	}
	for uri := range strings.FieldsSeq(string(out)) {
		if strings.HasSuffix(uri, "/debian/") {
			return uri, nil
		}
	}
	return "", errors.New("apt's sources name no Debian mirror; set DEBIAN_MIRROR")
}
