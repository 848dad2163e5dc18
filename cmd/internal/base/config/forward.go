package config

import "github.com/spf13/pflag"

// forwardedKey annotates the flags of ForwardFlags.
const forwardedKey = "forwarded"

// ForwardFlags declares as hidden flags those of a node that fs lacks, for a command that starts nodes. Each use is
// checked and appended to args.
func ForwardFlags(fs *pflag.FlagSet, args *[]string) {
	for _, f := range allFlags {
		if fs.Lookup(f.Name) != nil || f.Why == whyOldName || f.Name == "version" {
			continue
		}
		declare := fs.Func
		if f.Kind == Bool {
			declare = fs.BoolFunc
		}
		declare(f.Name, f.Usage, func(v string) error {
			*args = append(*args, "--"+f.Name+"="+v)
			return f.check(v)
		})
		declared := fs.Lookup(f.Name)
		declared.Hidden = true
		declared.Annotations = map[string][]string{forwardedKey: {f.Name}}
	}
}
