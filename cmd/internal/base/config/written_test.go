package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func fileError(t *testing.T, text string) error {
	t.Helper()
	path := filepath.Join(t.TempDir(), "braid.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Parse([]string{"--config-file", path}, nil)
	return err
}

func wantError(t *testing.T, input string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", input, err, want)
	}
}

func TestDurationsWithoutUnit(t *testing.T) {
	for _, f := range allFlags {
		current := f
		if f.successor != nil {
			current = Lookup(f.successor.flag)
		}
		if f.Kind != Duration {
			continue
		}
		if text := f.Name + ": 300"; current.Fate == Implemented {
			wantError(t, text, fileError(t, text), "such as 300s")
		} else if err := fileError(t, text); err != nil {
			t.Errorf("%s has no effect, but: %v", text, err)
		}
	}
	for _, text := range []string{"corrupt-check-time: 3600000", "store-repair-after: 0.5", "discovery-config: {client: {dial-timeout: 2}}"} {
		wantError(t, text, fileError(t, text), "nanoseconds")
	}
	requireSameAsFlags(t, parseFile(t, "store-repair-after: 0\ncorrupt-check-time: 3.6e12\ntimer-slack: 50000\ngrpc-keepalive-timeout: 20us"),
		"--store-repair-after=0 --corrupt-check-time=1h --timer-slack=50us --grpc-keepalive-timeout=20us", "")
	wantError(t, "a unit on milliseconds", fileError(t, "election-timeout: 1s"), "without a unit")
}

func TestStringsAreReadAsWritten(t *testing.T) {
	for _, word := range []string{"no", "On", "y", "010", "0x7a00", "1e3", "1.10", "1_000", "12:30", "2026-01-02", ".inf", "123456789012345678901"} {
		c := parseFile(t, "zone: "+word+"\ncors: ["+word+"]\ndiscovery-config: {client: {auth: {password: "+word+" }}}").Config
		if c.Zone != word || !slices.Equal(c.CORS, []string{word}) || c.Discovery.Password != word {
			t.Errorf("%s is read as %q, %q and %q", word, c.Zone, c.CORS, c.Discovery.Password)
		}
	}
	for text, flags := range map[string]string{
		"region-split-keys: 0x7a00":                           "--region-split-keys=0x7a00",
		"region-split-keys: [g, n, t, 010]":                   "--region-split-keys=g,n,t,010",
		`zone: "null"`:                                        "--zone=null",
		"zone: null":                                          "",
		"single-group: yes\nmax-txn-ops: 1_000":               "--single-group --max-txn-ops=1000",
		"auto-compaction-retention: 1e4":                      "--auto-compaction-retention=10000",
		"name: &n a\n<<: {zone: *n}":                          "--name=a --zone=a",
		"initial-cluster: >\n a=http://a:1,\n b=http://b:1\n": "--initial-cluster=a=http://a:1,b=http://b:1",
	} {
		t.Run(text, func(t *testing.T) { requireSameAsFlags(t, parseFile(t, text), flags, "") })
	}
	wantError(t, "a null item", fileError(t, "region-split-keys: [g, null]"), "item 2")
}

// Earlier releases read these names as numbers and booleans, and so chose other directories.
func TestDirectoryOfAnEarlierReading(t *testing.T) {
	t.Chdir(t.TempDir())
	for text, dir := range map[string]string{"name: 01": "1.braid", "data-dir: 010": "8"} {
		if err := fileError(t, text); err != nil {
			t.Errorf("%s: %v", text, err)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		wantError(t, text, fileError(t, text), dir+" exists")
	}
}

func TestListItemsAreTrimmed(t *testing.T) {
	for _, f := range Table {
		items := map[string][2]string{"initial-cluster": {"a=http://a:1", "b=http://b:1"}, "feature-gates": {"InitialCorruptCheck=true", "CompactHashCheck=true"}}[f.Name]
		if f.Kind == List {
			items = [2]string{"http://a:1", "http://b:1"}
		} else if items[0] == "" {
			continue
		}
		got := f.value.get(parse(t, []string{"--" + f.Name, " " + items[0] + " ,\t" + items[1] + "\r"}).Config)
		if want := f.value.get(parse(t, []string{"--" + f.Name, items[0] + "," + items[1]}).Config); got != want {
			t.Errorf("--%s: got %q, want %q", f.Name, got, want)
		}
	}
	const spaces = `\x20a, b c ,d\, e, f\x20`
	c := parse(t, []string{"--region-split-keys", spaces}).Config
	if got, want := FormatSplitKeys(c.SplitKeys), "0x2061,b c,0x642c2065,0x6620"; got != want {
		t.Errorf("%s: got %s, want %s", spaces, got, want)
	}
}

func TestIgnoredNamesHideNothing(t *testing.T) {
	for _, args := range []string{"--config x.yaml", "-config=x.yaml", "--config x.yaml --data-dir d", "--conf x.yaml", "-c x.yaml", "--name a x.yml"} {
		_, err := Parse(strings.Fields(args), nil)
		wantError(t, args, err, "--config-file")
	}
	_, err := Parse(nil, []string{"ETCD_CONFIG=x.yaml"})
	wantError(t, "ETCD_CONFIG", err, "ETCD_CONFIG_FILE")
	parse(t, []string{"--data-dir=d"}, "ETCD_CONFIG=for another program")
	for _, args := range []string{"--force --data-dir=d", "-vv -data-dir d", "--data-dir d --snapshot", "-v 2 --data-dir d"} {
		if p, err := Parse(strings.Fields(args), nil); err != nil || p.Config.DataDir != "d" {
			t.Errorf("%s: the data directory is lost: %v", args, err)
		}
	}
}

func TestSizes(t *testing.T) {
	for _, f := range Table {
		if !strings.HasSuffix(f.Name, "-bytes") && f.Name != "region-snapshot-rate" {
			continue
		}
		for text, want := range map[string]string{"1GiB": "1073741824", "1.5 Gi": "1610612736", "512MB": "512000000", "300m": "300000000", "0x2000000b": "536870923"} {
			if p, err := Parse([]string{"--" + f.Name, text}, nil); err != nil || f.value.get(p.Config) != want || len(p.Notices) > 0 {
				t.Errorf("--%s %s is not read as %s: %v", f.Name, text, want, err)
			}
		}
		for _, bad := range []string{"1,5GiB", "0.5", "1.000", "GiB", "2 gigs", "-1GiB", "9EiB", "0.1B", "99999999999999999999"} {
			_, err := Parse([]string{"--" + f.Name, bad}, nil)
			wantError(t, f.Name+" "+bad, err, "such as")
		}
		p := parse(t, []string{"--" + f.Name, "256"})
		if p.Config.Validate() == nil && (len(p.Notices) != 1 || !strings.Contains(p.Notices[0].Text, "256MiB")) {
			t.Errorf("--%s 256 is accepted with the notices %v", f.Name, p.Notices)
		}
	}
	requireSameAsFlags(t, parseFile(t, "quota-backend-bytes: 2GiB"), "--quota-backend-bytes=2147483648", "")
}
