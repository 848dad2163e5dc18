package config

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestSharedSettingsAreThoseOfTheManual(t *testing.T) {
	manual, err := os.ReadFile("../../../../docs/operations/braid.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for section := range strings.SplitSeq(string(manual), "\n\n") {
		for _, key := range regexp.MustCompile(`(?m)^#?([a-z-]+):`).FindAllStringSubmatch(section, -1) {
			if strings.Contains(section, "Give all members the same") {
				want = append(want, key[1])
			}
		}
	}
	for _, f := range Table {
		if strings.Contains(f.Usage, "the same on all members") {
			want = append(want, f.Name)
		}
	}
	slices.Sort(want)
	p, err := Parse([]string{"--region-replicas=3", "--region-split-keys=tenant", "--enable-distributed-tracing"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	settings := p.Config.SharedSettings()
	if got := slices.Sorted(maps.Keys(settings)); !slices.Equal(got, want) {
		t.Errorf("the doctor compares %v, and the manual names %v", got, want)
	}
	for name := range settings {
		if holdsSecret(name) {
			t.Errorf("%s is a secret", name)
		}
	}
	p.Config.SplitKeys[0][0] = 'T'
	if keys := "region-split-keys"; p.Config.SharedSettings()[keys] == settings[keys] {
		t.Errorf("other keys are also %s", settings[keys])
	}
	if value, reported := Default().SharedSettings()["region-replicas"]; reported {
		t.Errorf("a member that takes the cluster's number reports %s", value)
	}
}
