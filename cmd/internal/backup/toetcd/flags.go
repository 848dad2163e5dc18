package toetcd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
)

// defaultQuota is etcd's default of --quota-backend-bytes.
const defaultQuota = 2 << 30

const fileFlag = "etcd-snapshot"

var (
	ownFlags = []string{fileFlag, "include-prefix", "exclude-prefix", "etcd-quota"}
	// sharedFlags choose the source and the output, like the flags for S3.
	sharedFlags = []string{"to-time", "to-revision", "to-position", "timeline", "from-full", "accept-unknown-users", "identity-file", "write-out", "w"}
)

// Options are the flags of a restore into a snapshot.
type Options struct {
	File string

	include, exclude []string
	quota            config.SizeValue
	keys             selection
}

// Register adds the flags to those of "braid restore".
func (o *Options) Register(f *pflag.FlagSet) {
	o.quota = defaultQuota
	f.StringVar(&o.File, fileFlag, "", "write this file for \"etcdutl snapshot restore\", instead of a data directory")
	f.StringArrayVar(&o.include, "include-prefix", nil, "with --etcd-snapshot: write only the keys with this prefix; may be repeated")
	f.StringArrayVar(&o.exclude, "exclude-prefix", nil, "with --etcd-snapshot: leave out the keys with this prefix; may be repeated")
	f.Var(&o.quota, "etcd-quota", "with --etcd-snapshot: warn if the file exceeds this --quota-backend-bytes of etcd")
}

// Parse refuses a mixture of those flags and the ones of other restores, and reads the prefixes with parsePrefix.
func (o *Options) Parse(flags *pflag.FlagSet, parsePrefix func(string) ([]byte, error)) (err error) {
	chosen := flags.Changed(fileFlag)
	flags.Visit(func(f *pflag.Flag) {
		switch own := slices.Contains(ownFlags, f.Name); {
		case own && !chosen:
			err = fmt.Errorf("--%s needs --%s", f.Name, fileFlag)
		case own, !chosen, slices.Contains(sharedFlags, f.Name), strings.HasPrefix(f.Name, "s3-"):
		case f.Name == "prefix":
			err = fmt.Errorf("--prefix restores into a running cluster; with --%s, use --include-prefix", fileFlag)
		case f.Name == "bump-revision" || f.Name == "mark-compacted":
			err = fmt.Errorf(`--%s does not apply with --%s; pass it to "etcdutl snapshot restore"`, f.Name, fileFlag)
		default:
			err = fmt.Errorf("--%s does not apply with --%s, which writes a file for etcd", f.Name, fileFlag)
		}
	})
	switch {
	case err != nil || !chosen:
		return err
	case o.File == "":
		return fmt.Errorf("--%s is empty", fileFlag)
	case o.quota <= 0:
		return errors.New("--etcd-quota must be positive")
	}
	o.keys.include, err = parsePrefixes("include-prefix", o.include, parsePrefix)
	if err != nil {
		return err
	}
	o.keys.exclude, err = parsePrefixes("exclude-prefix", o.exclude, parsePrefix)
	return err
}

func parsePrefixes(flag string, texts []string, parse func(string) ([]byte, error)) (prefixes []*prefix, _ error) {
	for _, text := range texts {
		if text == "" { // an unset shell variable must not select every key
			return nil, fmt.Errorf("--%s is empty", flag)
		}
		bytes, err := parse(text)
		if err != nil {
			return nil, fmt.Errorf("--%s: %w", flag, err)
		}
		prefixes = append(prefixes, newPrefix(fmt.Sprintf("--%s %q", flag, bytes), bytes))
	}
	return prefixes, nil
}
