package config

import (
	"slices"
	"strings"
)

const redacted = "[redacted]"

// loggable returns v, or a placeholder if the flag may hold a credential.
func (f *Flag) loggable(v string) string {
	if f.secret && v != "" {
		return redacted
	}
	return v
}

// RedactArgs returns a command line without the values of flags that may hold credentials.
func RedactArgs(args []string) []string {
	out := slices.Clone(args)
	for i, arg := range args {
		name, _, inline := strings.Cut(arg, "=")
		switch f := Lookup(strings.TrimLeft(name, "-")); {
		case !strings.HasPrefix(arg, "-") || f == nil || !f.secret:
		case inline:
			out[i] = name + "=" + redacted
		case i+1 < len(args):
			out[i+1] = redacted
		}
	}
	return out
}
