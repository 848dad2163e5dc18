package usageview

import (
	"strings"
	"testing"

	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage/usagepb"
)

func TestPrefixesAreReadAsShown(t *testing.T) {
	for _, key := range []string{"", "/a,b/ ", "0xff", "\xff\x00\n", `\"\`, `"`, "é\u202e\U000e0001", "\xc3"} {
		if got, err := ParsePrefix(doctor.Printable(key)); string(got) != key || err != nil {
			t.Errorf("%q: got %q, %v", key, got, err)
		}
	}
	if got, err := ParsePrefix("\xff\n\\x41\\\""); string(got) != "\xff\nA\"" || err != nil {
		t.Errorf("raw bytes: got %q, %v", got, err)
	}
	for _, text := range []string{`\`, `a\x4`, `\q`, `\xzz`} {
		if got, err := ParsePrefix(text); err == nil {
			t.Errorf("%q: got %q", text, got)
		}
	}
}

func TestAPatternGetsAHint(t *testing.T) {
	for prefix, want := range map[string]int{"/t/*/": 1, "/t/": 0} {
		if v := New(&usagepb.Report{Total: &usagepb.Row{Prefix: []byte(prefix)}, Rest: &usagepb.Row{}}); len(v.Warnings) != want {
			t.Errorf("%s: %q", prefix, v.Warnings)
		}
	}
}

func TestTable(t *testing.T) {
	var out strings.Builder
	err := New(&usagepb.Report{
		Children: []*usagepb.Row{{Prefix: []byte("/a\t\x1b[2J\"\xff\n/"), Keys: 2, LiveBytes: 2048, HistoryBytes: 9, Reads: 1, Writes: 3, WaitSeconds: 0.01, Units: 260}},
		Rest:     &usagepb.Row{Keys: 7, LiveBytes: 70}, RestChildren: 7, Total: &usagepb.Row{Keys: 9, LiveBytes: 2118, HistoryBytes: 9},
		Missing: []*usagepb.Range{{Start: []byte("m\n"), Error: "no\treplica"}}, Unobserved: []string{"n2", "n\r3"}, HasUnits: true,
	}).WriteTable(&out)
	want := `
  KEYS     LIVE  HISTORY  READS/S  WRITES/S   WAIT  PREFIX                  UNITS/S
     2  2.0 KiB      9 B        1         3  2.5ms  "/a\t\x1b[2J\"\xff\n/"      260
     7     70 B      0 B        0         0  0.0ms  7 more                        0
     9  2.1 KiB      9 B        0         0  0.0ms  total                         0
warning: the sizes leave out ["m\n", end): no\treplica
warning: the rates leave out members that are down or busy: n2, n\r3
`
	if err != nil || out.String() != want[1:] {
		t.Errorf("%v:\n%s", err, &out)
	}
}

func TestRequestsForAbsentKeysHaveARow(t *testing.T) {
	var out strings.Builder
	err := New(&usagepb.Report{Rest: &usagepb.Row{Reads: 3}, Total: &usagepb.Row{Reads: 3}}).WriteTable(&out)
	if err != nil || !strings.Contains(out.String(), "0.0ms  other keys        -\n") {
		t.Errorf("%v:\n%s", err, &out)
	}
}

func TestUnknownUnitsAreNotZero(t *testing.T) {
	r := &usagepb.Report{Rest: &usagepb.Row{}, Total: &usagepb.Row{Units: 7}, Order: usagepb.Order_UNITS}
	v := New(r)
	v.CheckOrder(usagepb.Order_UNITS, r)
	if v.Total.Units != nil || len(v.Warnings) != 1 {
		t.Errorf("%+v", v)
	}
}

func TestRowsShowTheirLimits(t *testing.T) {
	v := New(&usagepb.Report{Total: &usagepb.Row{Prefix: []byte("/t/")}, Rest: &usagepb.Row{}, Children: []*usagepb.Row{{Prefix: []byte("/t/\x1b\"/")}, {Prefix: []byte("/t/b/")}}})
	v.AddTenants(&limitpb.ListResponse{Tenants: []*limitpb.Tenant{
		{Prefix: `/t/\x1b\"/`, Size: 2048, LiveBytes: new(int64(1024)), Rate: 100, UnitsPerSecond: 99.8, RefusedPerSecond: 400},
		{Prefix: "/other/", Rate: 5},
	}}, nil)
	want := `tenant "/t/\x1b\"/" holds 1.0 KiB of 2.0 KiB (50%); uses 100 of 100 units/s; its rate refuses 400.0 requests/s` + "\n"
	if got := v.TenantLines(); got != want {
		t.Errorf("got %swant %s", got, want)
	}
}

func TestATenantIsDescribedOnce(t *testing.T) {
	prefix := &usagepb.Row{Prefix: []byte("/t/")}
	v := New(&usagepb.Report{Total: prefix, Rest: &usagepb.Row{}, Children: []*usagepb.Row{prefix}})
	v.AddTenants(&limitpb.ListResponse{Tenants: []*limitpb.Tenant{{Prefix: "/t/", Rate: 5}}}, nil)
	if got := v.TenantLines(); strings.Count(got, "\n") != 1 {
		t.Errorf("got %q", got)
	}
}
