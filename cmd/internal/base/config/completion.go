package config

import "github.com/spf13/pflag"

// AddCompletions declares a node's flags for shell completion. Their values are discarded.
func AddCompletions(fs *pflag.FlagSet) {
	for _, f := range Table {
		switch {
		case f.hidden || f.Fate != Implemented:
		case f.Kind == Bool:
			fs.Bool(f.Name, false, f.Usage)
		default:
			fs.String(f.Name, "", f.Usage)
		}
	}
}
