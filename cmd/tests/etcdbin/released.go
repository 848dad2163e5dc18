package etcdbin

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Released returns the path of the released braid: $BRAID_RELEASED_BIN if set, else built once from
// the commit that .ci/released names. A shallow clone may lack that commit.
func Released() (string, error) {
	if path := os.Getenv("BRAID_RELEASED_BIN"); path != "" {
		return filepath.Abs(path)
	}
	repo := filepath.Join(moduleDir(), "..", "..")
	data, err := os.ReadFile(filepath.Join(repo, ".ci", "released"))
	if err != nil {
		return "", err
	}
	commit := strings.TrimSpace(string(data))
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "braid-"+commit)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	src, err := os.MkdirTemp("", "braid-released-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(src)
	archive := filepath.Join(src, "source.tar")
	for _, cmd := range []*exec.Cmd{
		exec.Command("git", "-C", repo, "archive", "-o", archive, commit),
		exec.Command("tar", "-xf", archive, "-C", src),
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("failed to extract the released commit %s: %w\n%s", commit, err, out)
		}
	}
	return path, build(src, path, "./cmd/braid")
}
