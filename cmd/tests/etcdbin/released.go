package etcdbin

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// Release is a released commit.
type Release struct {
	Commit string
	// Binary returns the path of its braid, built once from the git history. A shallow clone may lack the commit.
	Binary func() (string, error)
}

// Releases returns the commits in .ci/released, oldest first. $BRAID_RELEASED_BIN may name their binaries in that
// order, separated as in $PATH; those that it leaves out are built.
var Releases = sync.OnceValues(func() ([]Release, error) {
	repo := repositoryDir()
	data, err := os.ReadFile(filepath.Join(repo, ".ci", "released"))
	if err != nil {
		return nil, err
	}
	given := filepath.SplitList(os.Getenv("BRAID_RELEASED_BIN"))
	var releases []Release
	for i, commit := range strings.Fields(string(data)) {
		releases = append(releases, Release{commit, sync.OnceValues(func() (string, error) {
			if i < len(given) && given[i] != "" {
				return filepath.Abs(given[i])
			}
			return buildCommit(repo, commit)
		})})
	}
	return releases, nil
})

func buildCommit(repo, commit string) (string, error) {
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
	return path, BuildBraid(src, path)
}
