package version

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coreos/go-semver/semver"
	etcd "go.etcd.io/etcd/api/v3/version"
)

const root = "../../../.."

func TestEtcdVersionIsTheModules(t *testing.T) {
	if Etcd != etcd.Version {
		t.Errorf("we serve etcd %s and link its api %s: raise the constant once the difference has been read", Etcd, etcd.Version)
	}
}

// TestTextIsParsedByEtcdsFramework reads the text as the e2e framework does.
func TestTextIsParsedByEtcdsFramework(t *testing.T) {
	text := Get().String()
	var found string
	for _, line := range strings.Split(text, "\n") {
		if strings.HasPrefix(line, "etcd Version:") {
			found = strings.TrimSpace(strings.SplitAfter(line, ":")[1])
		}
	}
	if found != Etcd || !strings.HasPrefix(text, "braid Version: ") {
		t.Errorf("found version %q in:\n%s", found, text)
	}
}

func TestPlainBuildNamesTheRelease(t *testing.T) {
	if text := Get().String(); !strings.HasPrefix(text, "braid Version: "+Release+"\n") {
		t.Errorf("release %s is not named in:\n%s", Release, text)
	}
}

func TestMakeNamesTheRelease(t *testing.T) {
	// An outer make passes its own variables on.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "VERSION=") || strings.HasPrefix(v, "MAKEFLAGS=")
	})
	for args, want := range map[string]string{
		"build":               "version.version=" + Release + " ",
		"dist":                "VERSION='" + Release + "'",
		"build VERSION=9.1-a": "version.version=9.1-a ",
	} {
		cmd := exec.CommandContext(t.Context(), "make", append([]string{"-n", "-C", root}, strings.Fields(args)...)...)
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("make %s does not pass %q (%v):\n%s", args, want, err, out)
		}
	}
}

func TestChangelogBeginsWithTheRelease(t *testing.T) {
	text, err := os.ReadFile(root + "/CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	if first := regexp.MustCompile(`(?m)^## \d.*`).Find(text); string(first) != "## "+Release {
		t.Errorf("the first numbered section is %q, and the release is %s", first, Release)
	}
}

func TestChartHasTheReleasesVersion(t *testing.T) {
	text, err := os.ReadFile(root + "/cmd/dist/chart/Chart.yaml")
	if err != nil || !strings.Contains(string(text), "\nversion: "+Release+"\n") {
		t.Errorf("the chart's version is not %s (%v):\n%s", Release, err, text)
	}
}

// kubeadm refuses to upgrade a cluster unless the image's tag is a semantic version.
func TestArtifactsHaveSemanticVersions(t *testing.T) {
	if _, err := semver.NewVersion(Release); err != nil {
		t.Error(err)
	}
	for name, pattern := range map[string]string{
		Release:      regexp.QuoteMeta(Release),
		"v1.2":       `1\.2\.0`,
		"1.0-rc.1":   `1\.0\.0-rc\.1`,
		"1.2.3+acme": `1\.2\.3\+acme`,
		"nightly":    `0\.0\.0-\d{14}\.nightly`,
	} {
		out, err := exec.CommandContext(t.Context(), root+"/cmd/dist/version", name).Output()
		if err != nil || !regexp.MustCompile("^"+pattern+"\n$").Match(out) {
			t.Errorf("%s gives %q (%v), want %s", name, out, err, pattern)
		}
	}
	for _, name := range []string{"1.", "1.2.3.4", "1.2rc1"} {
		if out, err := exec.CommandContext(t.Context(), root+"/cmd/dist/version", name).Output(); err == nil {
			t.Errorf("%s gives %q, want an error", name, out)
		}
	}
}
