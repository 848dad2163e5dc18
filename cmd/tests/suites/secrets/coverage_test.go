package secrets

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	tc "braid/cmd/tests/testcluster"
)

var (
	// secretLooking matches the names that need a marker, or an entry in harmless.
	secretLooking = regexp.MustCompile(`(?i)pass|secret|token|credential|identity|user|encrypt|auth|\bkey\b|_key|url|endpoint|address`)
	// declared finds the flags of the server, also the hidden ones, those of commands, and environment variables.
	declared = regexp.MustCompile(`\{Name: "([a-z0-9-]+)"|\.(?:String\w*|Var\w*|Func)\((?:[^"\n]*, )?"([a-z0-9-]+)", [^\n]*"|(?:Getenv|LookupEnv)\("(\w+)"\)`)
)

// harmless says why a name that looks secret holds no secret.
var harmless = map[string]string{
	"auth-token-ttl":                "a duration",
	"client-cert-auth":              "a switch",
	"peer-client-cert-auth":         "a switch",
	"socket-reuse-address":          "a switch",
	"standby-accept-outdated-users": "a switch",
	"initial-cluster-token":         "names a cluster, and is logged as by etcd",
	"discovery-token":               "names a cluster, and is logged as by etcd",
	"discovery-auth-token":          "the internal name of discovery-config.client.auth.token",
	"peer-urls":                     "goes into the member list, which every client may read",
	"s3-sse-kms-key-id":             "names a key that stays in the server",
	"AWS_ACCESS_KEY_ID":             "names a key, and is sent in the clear",
}

// checkCoverage reads the product's source, so that a new flag or variable cannot be forgotten.
func (r *run) checkCoverage() {
	seen := map[string]bool{}
	for _, root := range []string{"../../../braid", "../../../internal"} {
		tc.Must(r.t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, ".pb.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range declared.FindAllStringSubmatch(strings.ReplaceAll(string(text), "zap.String", "logField"), -1) {
				name := strings.Join(m[1:], "")
				if seen[name] = true; secretLooking.MatchString(name) && !r.planted[name] && harmless[name] == "" {
					r.t.Errorf("%s declares %s: plant a marker in it, or say in harmless why it holds no secret", path, name)
				}
			}
			return err
		}))
	}
	for _, name := range []string{"standby-user", "password", "encrypt-to", "AWS_SESSION_TOKEN"} {
		if !seen[name] {
			r.t.Errorf("the search no longer finds %s", name)
		}
	}
}
