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

// Previous is the name by which FindRelease knows the newest release.
const Previous = "previous"

// FindRelease returns a release by its name: Previous, a version such as 0.6, or any commit of the repository.
func FindRelease(name string) (Release, error) {
	releases, err := Releases()
	if err != nil {
		return Release{}, err
	}
	for i, r := range releases {
		// The list has one commit for each version from 0.1 on.
		if name == fmt.Sprint("0.", i+1) || name == Previous && i == len(releases)-1 {
			return r, nil
		}
	}
	repo := repositoryDir()
	out, err := exec.Command("git", "-C", repo, "rev-parse", "--verify", "--quiet", "--end-of-options", name+"^{commit}").Output()
	if err != nil {
		return Release{}, fmt.Errorf("%q is neither a release from 0.1 to 0.%d nor a commit: %w", name, len(releases), err)
	}
	commit := strings.TrimSpace(string(out))
	for _, r := range releases {
		if r.Commit == commit {
			return r, nil
		}
	}
	return Release{commit, sync.OnceValues(func() (string, error) { return buildCommit(repo, commit) })}, nil
}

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
	// The profile would make every dependency compile again for each release.
	return path, build(shippingGo(), src, path, "./cmd/braid", "-pgo=off")
}
