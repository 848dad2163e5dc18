package main

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/tools/cli"
)

// parseOnly executes a command line up to the command's own code, and returns the command and its standard error.
func parseOnly(path string, flags ...string) (*cobra.Command, string, error) {
	root := rootCommand()
	cmd := leaves(root, map[string]*cobra.Command{})[path]
	cmd.Args, cmd.RunE = cobra.ArbitraryArgs, func(*cobra.Command, []string) error { return nil }
	var stderr strings.Builder
	root.SetOut(io.Discard)
	root.SetErr(&stderr)
	_, err := cli.Execute(root, append(strings.Fields(path), flags...))
	return cmd, stderr.String(), err
}

func TestNoRepeatedFlagIsDroppedSilently(t *testing.T) {
	samples := [][2]string{{"5", "7"}, {"5s", "7s"}, {"true", "false"}, {"json", "table"}, {"5GiB", "7GiB"}}
	checked := map[string]bool{}
	for path, declared := range leaves(rootCommand(), map[string]*cobra.Command{}) {
		declared.InheritedFlags() // adds them to Flags
		declared.Flags().VisitAll(func(f *pflag.Flag) {
			if forwarded := f.Hidden && strings.HasSuffix(f.Value.Type(), "func"); forwarded || checked[f.Name+f.Usage] {
				return
			}
			checked[f.Name+f.Usage] = true
			set := func(value string) string { return "--" + f.Name + "=" + value }
			i := slices.IndexFunc(samples, func(s [2]string) bool {
				_, _, err := parseOnly(path, set(s[1]))
				return err == nil
			})
			if i < 0 {
				t.Errorf("%s --%s accepts none of the samples", path, f.Name)
				return
			}
			once, _, _ := parseOnly(path, set(samples[i][1]))
			twice, stderr, err := parseOnly(path, set(samples[i][0]), set(samples[i][1]))
			dropped := twice.Flag(f.Name).Value.String() == once.Flag(f.Name).Value.String()
			if warned := strings.Contains(stderr, " is given more than once"); err == nil && warned != dropped {
				t.Errorf("%s --%s: the first value is dropped: %t; standard error: %q", path, f.Name, dropped, stderr)
			}
		})
	}
}

func TestWarningsOfRepeatedFlags(t *testing.T) {
	const lastCounts = " is given more than once; only the last value counts\n"
	for _, tt := range []struct{ path, flags, want string }{
		{"store list", "-o json -w table", "warning: --write-out" + lastCounts},
		{"store list", "--user a:secret --user b:secret --user c:secret", "warning: --user" + lastCounts},
		{"store list", "--cacert a --cacert=a --endpoint a:1 --endpoints b:1", ""},
		{"statefulset start", "--pod-dir=a -- --pod-dir=b", ""},
		{"recover", "--accept-loss --accept-loss=3", ""},
		{"cluster start", "--log-level=info --log-level=debug", "warning: --log-level" + lastCounts},
		{"cluster start", "--feature-gates=InitialCorruptCheck=true --feature-gates=CompactHashCheck=true", ""},
	} {
		if _, stderr, err := parseOnly(tt.path, strings.Fields(tt.flags)...); err != nil || stderr != tt.want {
			t.Errorf("%s %s: got %q, %v; want %q", tt.path, tt.flags, stderr, err, tt.want)
		}
	}
}
