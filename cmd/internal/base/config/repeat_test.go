package config

import (
	"flag"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/featuregate"
	"go.etcd.io/etcd/pkg/v3/flags"
	"go.uber.org/zap"
)

func warnsOfRepeat(p *Parsed, name string) bool {
	return slices.ContainsFunc(p.Notices, func(n Notice) bool { return strings.HasPrefix(n.Text, "--"+name+" is given more than once") })
}

// setAll gives the values to the type that etcd declares for a flag.
func setAll(t *testing.T, etcd interface{ Set(string) error }, values []string) {
	for _, v := range values {
		if err := etcd.Set(v); err != nil {
			t.Fatal(err)
		}
	}
}

func repeated(name string, values []string) (args []string) {
	for _, v := range values {
		args = append(args, "--"+name+"="+v)
	}
	return args
}

func TestRepeatedFeatureGatesAreMergedAsInEtcd(t *testing.T) {
	for _, tt := range []struct {
		values []string
		warns  bool
	}{
		{[]string{"InitialCorruptCheck=true", "CompactHashCheck=true"}, false},
		{[]string{"InitialCorruptCheck=true", "", "InitialCorruptCheck=1"}, false},
		{[]string{"InitialCorruptCheck=true,CompactHashCheck=true", "SetMemberLocalAddr=true", "InitialCorruptCheck=false"}, true},
	} {
		etcd, known := featuregate.New("etcd", zap.NewNop()), map[featuregate.Feature]featuregate.FeatureSpec{}
		for _, gate := range activeGates {
			known[featuregate.Feature(gate)] = featuregate.FeatureSpec{PreRelease: featuregate.Alpha}
		}
		if err := etcd.Add(known); err != nil {
			t.Fatal(err)
		}
		setAll(t, etcd, tt.values)
		p := parse(t, repeated("feature-gates", tt.values))
		for _, gate := range activeGates {
			want := etcd.Enabled(featuregate.Feature(gate))
			if p.Config.FeatureGates[gate] != want {
				t.Errorf("%q: %s must be %t, as in etcd", tt.values, gate, want)
			}
		}
		if warnsOfRepeat(p, "feature-gates") != tt.warns {
			t.Errorf("%q: want a warning: %t, got %v", tt.values, tt.warns, p.Notices)
		}
	}
	if _, err := Parse(repeated("feature-gates", []string{"NoSuchGate=true", "CompactHashCheck=true"}), nil); err == nil {
		t.Error("an unknown gate in the first value was accepted")
	}
}

func TestRepeatedURLsAreReadAsInEtcd(t *testing.T) {
	const a, b = "http://192.0.2.1:1", "http://192.0.2.2:2"
	for _, name := range []string{"listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls",
		"initial-advertise-peer-urls", "advertise-client-urls", "cors"} {
		for _, values := range [][]string{{a, b}, {a, a + "," + b}, {a + "," + b, a}, {a, ""}} {
			if name == "cors" && values[1] == "" { // an error in etcd
				continue
			}
			etcd, fs := flags.NewUniqueURLsWithExceptions("", ""), flag.NewFlagSet("etcd", flag.ContinueOnError)
			fs.Var(etcd, name, "")
			setAll(t, etcd, values)
			want := types.URLs(flags.UniqueURLsFromFlag(fs, name)).String()
			p := parse(t, repeated(name, values))
			if got := Lookup(name).value.get(p.Config); got != want {
				t.Errorf("--%s with %q is %q, and %q in etcd", name, values, got, want)
			}
			if dropped := values[1] != a+","+b; warnsOfRepeat(p, name) != dropped {
				t.Errorf("--%s with %q: want a warning: %t, got %v", name, values, dropped, p.Notices)
			}
		}
	}
}

func TestNoRepeatedFlagIsDroppedSilently(t *testing.T) {
	samples := []string{"true", "false", "5", "7", "5s", "7s", "5GiB", "7GiB", "http://192.0.2.1:1", "http://192.0.2.2:2",
		"a=http://192.0.2.1:1", "a=http://192.0.2.2:2", "InitialCorruptCheck=true", "InitialCorruptCheck=false",
		"info", "debug", "new", "existing", "periodic", "revision", "json", "console", "basic", "extensive", "TLS1.2", "TLS1.3"}
	for _, f := range allFlags {
		if f.Name == "version" || f.Name == "config" || f.Name == "config-file" { // they do not reach readFlags
			continue
		}
		if slices.Contains(endpointLists, f.Name) { // they drop nothing
			continue
		}
		candidates := slices.Concat(samples, f.choices, f.also, []string{f.Default})
		first := slices.IndexFunc(candidates, func(v string) bool { return f.check(v) == nil })
		last := slices.IndexFunc(candidates, func(v string) bool {
			_, err := Parse(repeated(f.Name, []string{v}), nil)
			return err == nil && v != candidates[first] && v != ""
		})
		if f.Name == "feature-gates" {
			first = last + 1
		}
		if last < 0 {
			t.Errorf("--%s accepts none of the samples", f.Name)
			continue
		}
		once := parse(t, repeated(f.Name, []string{candidates[last]}))
		twice := parse(t, repeated(f.Name, []string{candidates[first], candidates[last]}))
		if !warnsOfRepeat(twice, f.Name) || f.value != nil && f.value.get(twice.Config) != f.value.get(once.Config) || !maps.Equal(twice.Config.Inert, once.Config.Inert) {
			t.Errorf("--%s with %q and %q: want the last value and a warning, got %v", f.Name, candidates[first], candidates[last], twice.Notices)
		}
		if same := parse(t, repeated(f.Name, []string{candidates[last], candidates[last]})); warnsOfRepeat(same, f.Name) {
			t.Errorf("--%s warns of equal values", f.Name)
		}
	}
}

func TestRepeatedConfigFileWarns(t *testing.T) {
	p := parse(t, repeated("config-file", []string{"unread.yaml", "../../../../docs/operations/braid.yaml"}))
	if !warnsOfRepeat(p, "config-file") {
		t.Errorf("got %v", p.Notices)
	}
}

func TestRepeatedEndpointsAreCombined(t *testing.T) {
	const a, b = "http://192.0.2.1:1", "http://192.0.2.2:2"
	for _, name := range []string{"join", "standby-of"} {
		for want, values := range map[string][]string{a + "," + b: {b, a, b}, a: {b, "", a}, "": {a, ""}} {
			p := parse(t, repeated(name, values))
			if got := Lookup(name).value.get(p.Config); got != want || warnsOfRepeat(p, name) != slices.Contains(values, "") {
				t.Errorf("--%s with %q is %q, with the notices %v; want %q", name, values, got, p.Notices, want)
			}
		}
	}
}
