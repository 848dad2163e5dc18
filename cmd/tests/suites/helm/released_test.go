package helm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// releasedChart is the chart of a released commit.
type releasedChart struct {
	etcdbin.Release
	dir string
}

// releasedCharts returns them oldest first.
func releasedCharts(t *testing.T) (charts []releasedChart) {
	for _, r := range tc.Value(etcdbin.Releases())(t) {
		dir := t.TempDir()
		if tc.Value(output(dir, "", "git", "-C", "../../../..", "ls-tree", r.Commit, "cmd/dist/chart"))(t) == "" {
			continue
		}
		archive := tc.Value(output(dir, "", "git", "-C", "../../../..", "archive", r.Commit, "cmd/dist/chart", "docs/operations"))(t)
		tc.Value(output(dir, archive, "tar", "-xC", dir))(t)
		charts = append(charts, releasedChart{r, filepath.Join(dir, "cmd/dist/chart")})
	}
	if len(charts) == 0 {
		t.Fatal("no release has a chart")
	}
	return charts
}

// updateStrategy is the one part of a StatefulSet's spec that has changed. It restarts nothing.
var updateStrategy = regexp.MustCompile(`"updateStrategy":\{"rollingUpdate":\{"partition":\d+\},"type":"RollingUpdate"\},`)

// With the same image, an upgrade of the chart keeps every object, and restarts no member.
func TestReleasedValuesKeepWorking(t *testing.T) {
	need(t, "helm", "git")
	spec := func(object string) string {
		_, s, _ := strings.Cut(object, `},"spec":`)
		return updateStrategy.ReplaceAllString(s, "")
	}
	for _, old := range releasedCharts(t) {
		// With --reuse-values, the installed chart's defaults replace this one's.
		reused := filepath.Join(t.TempDir(), "braid")
		tc.Value(output(t.TempDir(), "", "cp", "-RL", chart, reused))(t)
		tc.Must(t, os.WriteFile(filepath.Join(reused, "values.yaml"), tc.Value(os.ReadFile(filepath.Join(old.dir, "values.yaml")))(t), 0o600))
		for _, values := range []string{
			"", everything,
			"replicas=1,zones.source=none,antiAffinity=preferred,autoCompactionRetention=24,podDisruptionBudget.maxUnavailable=3",
			"tls.client.secretName=a,tls.peer.secretName=b,tls.certManager.issuerRef.kind=Issuer,auth.user=admin,zones.label=rack",
			"tls.client.enabled=true,tls.client.secretName=a,tls.client.clientCertAuth=false,persistence.size=1.5e10,persistence.storageClass=fast",
			"image.repository=Registry.example:5000/a_b/braid@sha256,image.tag=" + strings.Repeat("ab", 32) + ",image.pullSecrets={a}",
			"image.tag=v1@sha256:" + strings.Repeat("ab", 32) + ",autoCompactionRetention=1h30m0.5s",
			"extraArgs={--hold-cluster-version,--auto-compaction-mode=revision,--zone=a,--standby-of=http://a:1},autoCompactionRetention=5000000",
			`podLabels.app\.kubernetes\.io/name=x,podAnnotations.a=b,nodeSelector.a=b,tolerations[0].key=a,priorityClassName=high,global.a=b`,
			"auth.user=null,clusterDomain=null,extraArgs=null,resources=null,monitoring.dashboard.labels=null,tls.certManager=null,autoCompactionRetention=null,zones.source=none,zones.label=null",
		} {
			upgrade := func(dir string) map[string]string {
				t.Helper()
				out, err := output(t.TempDir(), "", "helm", "template", "store", dir, "--is-upgrade", "--set=image.repository=braid,image.tag=old,"+values)
				if err != nil {
					t.Fatal(err)
				}
				return objects(out)
			}
			want := upgrade(old.dir)
			for _, dir := range []string{chart, reused} {
				got := upgrade(dir)
				for name := range want {
					if got[name] == "" || strings.HasPrefix(name, "StatefulSet/") && (spec(got[name]) != spec(want[name]) || spec(got[name]) == "") {
						t.Errorf("%s with %s changed from\n%s\nto\n%s", name, values, want[name], got[name])
					}
				}
			}
		}
	}
}
