package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// urlSets are the flags of etcd's type flags.UniqueURLs.
var urlSets = []string{"listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls",
	"initial-advertise-peer-urls", "advertise-client-urls", "cors"}

// endpointLists are the flags that name another cluster's members. etcd has none of them.
var endpointLists = []string{"join", "standby-of"}

// combine returns the value of a node's flag that is repeated, and a warning if a value is dropped. etcd's flags are
// read as in etcd.
func combine(name, earlier, later string) (value, warning string) {
	isURLSet := slices.Contains(urlSets, name)
	switch {
	case name == "feature-gates":
		return combineGates(earlier, later)
	case slices.Contains(endpointLists, name) && later != "":
		return strings.TrimPrefix(earlier+","+later, ","), ""
	case isURLSet && later != earlier && slices.Contains(strings.Split(earlier, ","), later):
		return earlier, repeatWarning(name, "a URL that is already listed does not replace the list")
	case isURLSet && later == "" && name != "cors":
		return earlier, repeatWarning(name, "the empty value is ignored")
	case isURLSet && includes(later, earlier):
		return later, ""
	}
	return replace(name, earlier, later)
}

// replace is combine for a flag whose last value counts.
func replace(name, earlier, later string) (value, warning string) {
	if earlier == later {
		return later, ""
	}
	return later, repeatWarning(name, "only the last value counts")
}

func combineGates(earlier, later string) (value, warning string) {
	value = earlier + "," + later
	before, beforeErr := featureGates(earlier)
	after, afterErr := featureGates(value)
	if beforeErr != nil || afterErr != nil {
		return value, "" // refused when it is applied
	}
	for gate, on := range before {
		if after[gate] != on {
			return value, repeatWarning("feature-gates", "only the last setting of each gate counts")
		}
	}
	return value, ""
}

// includes reports whether a comma-separated list has every item of another.
func includes(list, other string) bool {
	items := strings.Split(list, ",")
	return !slices.ContainsFunc(strings.Split(other, ","), func(item string) bool { return !slices.Contains(items, item) })
}

// repeatWarning quotes no value, which may be a password.
func repeatWarning(name, outcome string) string {
	return fmt.Sprintf("--%s is given more than once; %s", name, outcome)
}

// Repeats follows the values of a command line's flags, and collects a warning for each flag that drops one.
type Repeats struct {
	values   map[string]string
	Warnings []string
}

// Add takes the next value of a command's flag that holds one value, or that ForwardFlags declared.
func (r *Repeats) Add(f *pflag.Flag, value string) {
	if f.Annotations[forwardedKey] != nil {
		r.add(f.Name, value, combine)
	} else {
		r.add(f.Name, value, replace)
	}
}

func (r *Repeats) add(name, value string, rule func(name, earlier, later string) (value, warning string)) {
	if r.values == nil {
		r.values = map[string]string{}
	}
	warning := ""
	if earlier, again := r.values[name]; again {
		value, warning = rule(name, earlier, value)
	}
	r.values[name] = value
	if warning != "" && !slices.Contains(r.Warnings, warning) {
		r.Warnings = append(r.Warnings, warning)
	}
}
