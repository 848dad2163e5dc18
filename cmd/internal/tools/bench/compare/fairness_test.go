package compare

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestFirstCountPrecedesOtherCounts(t *testing.T) {
	for _, st := range suites[Summary].stages() {
		if (st.name == "first-count" || st.name == "list" || st.name == "count") && st.restarted != (st.name == "first-count") {
			t.Errorf("only first-count should find the key count cache empty, but %s has restarted = %v", st.name, st.restarted)
		}
	}
}

func TestShortTrialsAreDisclosed(t *testing.T) {
	p := params{Sizes: DefaultSizes()}
	for d, want := range map[time.Duration]bool{8 * time.Second: true, 16 * time.Second: false} {
		if p.Kube.Duration = d; strings.Contains(p.summaryData(), "favour Braid") != want {
			t.Errorf("%v: %s", d, p.summaryData())
		}
	}
}

func TestEtcdRestartsWithItsWALCached(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{"n1/wal/0.wal": {}, "n1/db": {}}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{Etcd: 2, Tuned: 2, Multi: 1} {
		if paths, err := (&servers{clusterID: clusterID{system: System{Name: name}}, dir: dir}).cachedFiles(); err != nil || len(paths) != want {
			t.Errorf("%s: %v, %v", name, paths, err)
		}
	}
}
