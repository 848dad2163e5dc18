package version

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	etcd "go.etcd.io/etcd/api/v3/version"
)

const root = "../../.."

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
	if first := regexp.MustCompile(`(?m)^## .*`).Find(text); string(first) != "## "+Release {
		t.Errorf("the first section is %q, and the release is %s", first, Release)
	}
}
