package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// counter counts to 2. Its switches make it count too far, for ever, beyond the depth of a search, or out of an array.
const counter = `
#define FAILOVERS 2
#include "check.pml"
#include "switches.pml"
int count;
byte visits[3];
init {
  readSettings;
accept:
  do
  :: d_step { count < 2 || off(Deep) && count < 20000 -> count++; printf("count %d\n", count); reach(two, count == 2) }
  :: d_step { count == 2 && off(Over) && failoversMax >= FAILOVERS -> count++; check(Small, count <= 2) }
  :: count == 2 && off(Wrap) -> count = 0
  :: count == 2 && off(Index) -> visits[count + 1]++
  :: count == 2 -> break
  od
}
`

// plant returns the counter as a model with these comments. Only the switch named can be off.
func plant(t *testing.T, comments, name string) fstest.MapFS {
	t.Helper()
	checks, err := os.ReadFile("../../../../docs/design/models/protocol/check.pml")
	if err != nil {
		t.Fatal(err)
	}
	switches := "#define " + name + " 1 // on trial\n"
	for _, other := range []string{"Deep", "Over", "Wrap", "Index"} {
		if other != name {
			switches += "#define " + other + " (2)\n"
		}
	}
	return fstest.MapFS{
		"m.pml":                {Data: []byte(comments + "\n#include \"protocol/counter.pml\"\n")},
		"protocol/counter.pml": {Data: []byte(counter)},
		"protocol/check.pml":   {Data: checks},
		switchesFile:           {Data: []byte(switches)},
	}
}

func TestVerdicts(t *testing.T) {
	for _, tc := range []struct{ name, comments, want string }{
		{"Over", "// reaches two\n// off Over breaks Small", ""},
		{"Wrap", "// reaches two\n// off Wrap breaks Settles", ""},
		{"Idle", "// reaches two\n// reaches three\n// off Idle breaks Small", "three is not reached\nswitching off Idle breaks nothing, want Small"},
		{"Deep", "// reaches two\n// off Deep breaks nothing", "the search is incomplete"},
		{"Index", "// reaches two\n// off Index breaks Small", "the model has an error"},
		{"Unused", "", "no model checks Unused, two"},
		{"Known", "// off Unknown breaks Small", "there is no switch Unknown"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var out strings.Builder
			err := run(t.Context(), &out, plant(t, tc.comments, tc.name), nil, "")
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q\n%s", err, tc.want, &out)
			}
		})
	}
}

func TestViolationIsReplayed(t *testing.T) {
	sources := plant(t, "// reaches two\n// off Over breaks Small", "Over")
	const steps = "count 1\ncount 2\nviolated Small\n"
	var out strings.Builder
	err := run(t.Context(), &out, sources, []string{"m"}, "Over")
	if err != nil || out.String() != "In the model m, switching off Over breaks Small. The run that shows it:\n"+steps {
		t.Errorf("with the switch: %v\n%s", err, &out)
	}

	broken := sources["protocol/counter.pml"]
	broken.Data = []byte(strings.Replace(string(broken.Data), "off(Over)", "true", 1))
	out.Reset()
	err = run(t.Context(), &out, sources, nil, "")
	if err == nil || err.Error() != "m: Small is violated" || out.String() != steps {
		t.Errorf("with all rules: %v\n%s", err, &out)
	}
}
