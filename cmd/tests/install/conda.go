package install

import "strings"

// Conda lists packages of conda-forge as NAME=VERSION. Their programs go to bin. It must be the first source, because
// micromamba creates the directory.
type Conda []string

func (c Conda) pins() string { return strings.Join(c, " ") }

func (c Conda) install(dir string) error {
	return run("", "micromamba", append([]string{"create", "-q", "-y", "-p", dir, "--override-channels", "-c", "conda-forge"}, c...)...)
}
