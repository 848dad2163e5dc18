package large

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	tc "braid/cmd/tests/testcluster"

	"braid/cmd/tests/dataset"
)

// aged returns the keys of a correct store after ageing.
func aged(m model) []*mvccpb.KeyValue {
	kvs := make([]*mvccpb.KeyValue, m.keys)
	for i := range m.keys {
		kvs[i] = &mvccpb.KeyValue{Key: []byte(m.key(i)), Value: m.appendOriginal(nil, i), CreateRevision: m.created(i), ModRevision: m.created(i), Version: 1}
	}
	for block := range m.keys / blockKeys {
		if i, deleted := changed(block); deleted {
			kvs[i] = nil
		} else {
			kvs[i].Value, kvs[i].Version, kvs[i].ModRevision = m.appendRewritten(nil, i), 2, m.backupRevision()+1+block
		}
	}
	return slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return kv == nil })
}

func TestModelFindsDamage(t *testing.T) {
	type keys = []*mvccpb.KeyValue
	for _, set := range dataSets {
		m := model{set: set, keys: 2000}
		rewritten := slices.IndexFunc(aged(m), func(kv *mvccpb.KeyValue) bool { return kv.Version == 2 })
		deleted, _ := changed(0)
		tc.Value(m.check(m.all(), aged(m), false))(t)
		for name, damage := range map[string]func(keys) keys{
			"lost key":      func(kvs keys) keys { return slices.Delete(kvs, 700, 701) },
			"lost last key": func(kvs keys) keys { return kvs[:len(kvs)-1] },
			"extra key":     func(kvs keys) keys { return append(kvs, &mvccpb.KeyValue{Key: []byte("z")}) },
			"flipped bit":   func(kvs keys) keys { kvs[9].Value[20] ^= 1; return kvs },
			"new revision":  func(kvs keys) keys { kvs[9].CreateRevision++; return kvs },
			"lost rewrite":  func(kvs keys) keys { kvs[rewritten].Version = 1; return kvs },
			"lost deletion": func(kvs keys) keys {
				return slices.Insert(kvs, int(deleted), &mvccpb.KeyValue{Key: []byte(m.key(deleted))})
			},
		} {
			if _, err := m.check(m.all(), damage(aged(m)), false); err == nil {
				t.Errorf("%s: a %s went unnoticed", set.Name, name)
			}
		}
	}
}

func TestReadBackFindsStaleAndLostKeys(t *testing.T) {
	m := model{set: dataset.Files, keys: 2000}
	i, _ := changed(1)
	kvs := slices.DeleteFunc(aged(m), func(kv *mvccpb.KeyValue) bool { return string(kv.Key) != m.key(i) })
	written := kvs[0].ModRevision
	tc.Must(t, m.checkReadBack(i, written, kvs))
	for name, err := range map[string]error{"stale": m.checkReadBack(i, written+1, kvs), "lost": m.checkReadBack(i, written, nil)} {
		if _, wrong := err.(wrongResult); !wrong {
			t.Errorf("a %s key gave %v", name, err)
		}
	}
}

func TestCheckEven(t *testing.T) {
	tc.Must(t, checkEven("MiB", []float64{86, 100, 114}, 3))
	for _, uneven := range [][]float64{{84, 108, 108}, {92, 92, 116}, {100, 100}, {0, 0, 0}} {
		if checkEven("MiB", uneven, 3) == nil {
			t.Errorf("%v passed as even on three nodes", uneven)
		}
	}
}

func TestModelCounts(t *testing.T) {
	m := model{set: dataset.Files, keys: 2000, deletedVolumes: 1}
	kvs := slices.DeleteFunc(aged(m), func(kv *mvccpb.KeyValue) bool { return strings.HasPrefix(string(kv.Key), m.prefix(firstDoomed)) })
	for from := int64(0); from < m.keys; from += 37 {
		v := interval{from, min(from+333, m.keys)}
		start, end := m.bounds(v)
		var want int64
		for _, kv := range kvs {
			if (tc.Span{Start: start, End: end}).Contains(string(kv.Key)) {
				want++
			}
		}
		if got := m.count(v); got != want {
			t.Errorf("%v: counted %d keys, want %d", v, got, want)
		}
	}
}

func TestObjectsHaveTheirSize(t *testing.T) {
	m := newModel(dataset.Objects, scaleMin)
	var bytes int64
	for i := range m.keys {
		bytes += int64(len(m.key(i)) + len(m.appendOriginal(nil, i)))
	}
	if mean := bytes / m.keys; mean < dataset.PodBytes || mean > dataset.PodBytes*102/100 {
		t.Errorf("a pod has %d bytes on average, want just over %d", mean, dataset.PodBytes)
	}
}

func TestCompareReportsGrowth(t *testing.T) {
	run := func(outcome string, get, put float64, misses ...string) state {
		return state{Results: map[string]result{"requests": {Outcome: outcome, Misses: misses, Figures: []figure{
			{Name: "get", Value: get, GrowthMax: 2}, {Name: "put", Value: put, GrowthMax: 2}, {Name: "time", Value: 100 * put},
		}}}}
	}
	_, misses := compare(allSteps, run(passed, 20, 21, "slow"), run(passed, 10, 10))
	if want := []string{"requests: slow", "requests: put is 2.10 times that at a tenth, over 2"}; !slices.Equal(misses, want) {
		t.Errorf("got %q, want %q", misses, want)
	}
	noisy := run(passed, 10, 10)
	noisy.Results["requests"].Figures[1].Noise = 1
	if table, misses := compare(allSteps, run(passed, 20, 21), noisy); len(misses) > 0 || !strings.Contains(table, "2.10, too noisy") {
		t.Errorf("with a noisy baseline, got the misses %q and\n%s", misses, table)
	}
	noisy.Results["requests"].Figures[1].Value = 0
	if _, misses := compare(allSteps, run(passed, 20, 21), noisy); len(misses) != 1 {
		t.Errorf("with a baseline that is only noise, got the misses %q", misses)
	}
	for _, tenth := range []state{{}, run(failed, 10, 10), run(passed, 0, 0)} {
		if table, misses := compare(allSteps, run(passed, 20, 21), tenth); len(misses) > 0 || strings.Count(table, "not compared") != 2 {
			t.Errorf("without a usable baseline, got the misses %q and\n%s", misses, table)
		}
	}
}
