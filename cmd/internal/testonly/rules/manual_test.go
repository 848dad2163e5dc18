package rules

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// stageManual lays the manual out as make dist does for one kind of package.
func stageManual(t *testing.T, layout string) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), filepath.Join(root, "cmd/dist/manual"), layout, dir).CombinedOutput(); err != nil {
		t.Fatalf("failed to stage the manual: %v\n%s", err, out)
	}
	return dir
}

func TestPackagedManual(t *testing.T) {
	// Everything in docs, with the README and the changelog.
	want := len(documents(t, filepath.Join(root, "docs"))) + 2
	for _, layout := range []string{"archive", "debian"} {
		t.Run(layout, func(t *testing.T) {
			dir := stageManual(t, layout)
			if got := len(documents(t, dir)); got != want {
				t.Errorf("%d documents are packaged, want %d", got, want)
			}
			checkLinks(t, dir)
		})
	}
}

func TestInstalledPathsExist(t *testing.T) {
	dir := stageManual(t, "debian")
	installed := regexp.MustCompile(`/usr/share/doc/braid/([\w/.-]*\w)`)
	for _, file := range []string{"cmd/dist/debian/braid.service", "docs/operations/prometheus-alerts.yaml", "docs/operations/alerts.md"} {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}
		paths := installed.FindAllStringSubmatch(string(text), -1)
		if len(paths) == 0 {
			t.Errorf("%s names no installed path", file)
		}
		for _, path := range paths {
			if _, err := os.Stat(filepath.Join(dir, path[1])); err != nil {
				t.Errorf("%s: the Debian package lacks %s: %v", file, path[0], err)
			}
		}
	}
}
