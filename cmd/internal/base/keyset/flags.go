package keyset

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Flags are --match and --key. The latter is also etcdctl's name for the private key of a client certificate.
type Flags struct {
	patterns, keys []string
	tlsKey         pflag.Value
}

// Register adds the flags to a command whose persistent flags say how to reach the cluster.
func (f *Flags) Register(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.patterns, "match", nil, "select the keys under a prefix that ends with /, in which * is one path segment; may be repeated")
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	own.StringArrayVar(&f.keys, "key", nil, "")
	key := cmd.PersistentFlags().Lookup("key")
	f.tlsKey, key.Value, key.DefValue = key.Value, own.Lookup("key").Value, "[]"
	key.Usage = "select exactly this key; may be repeated. With --cert, a value that names a private key's file is the TLS key instead"
}

// Parse returns the selected keys, and leaves --key as the flag for TLS. It must run before ETCDCTL_KEY is read.
func (f *Flags) Parse(cmd *cobra.Command, unescape func(string) ([]byte, error)) (Set, error) {
	names, err := f.separateTLSKey(cmd.Flag("key"), cmd.Flag("cert"))
	if err != nil {
		return Set{}, err
	}
	s := Set{Patterns: slices.Compact(slices.Sorted(slices.Values(f.patterns)))}
	for _, pattern := range s.Patterns {
		if err := CheckPattern(pattern); err != nil {
			return Set{}, fmt.Errorf("--match %.600q: %w; --key selects a single key", pattern, err)
		}
	}
	for _, name := range names {
		if name == "" {
			return Set{}, errors.New("--key is empty")
		}
		key, err := unescape(name)
		if err != nil {
			return Set{}, fmt.Errorf("--key %q: %w", name, err)
		}
		s.Keys = append(s.Keys, key)
	}
	slices.SortFunc(s.Keys, bytes.Compare)
	s.Keys = slices.CompactFunc(s.Keys, bytes.Equal)
	return s, nil
}

// separateTLSKey returns the values of --key that name keys of the cluster.
func (f *Flags) separateTLSKey(key, cert *pflag.Flag) (names []string, _ error) {
	hasCert := cmp.Or(cert.Value.String(), os.Getenv("ETCDCTL_CERT")) != ""
	var files []string
	for _, value := range f.keys {
		if hasCert && isPrivateKeyFile(value) || cert.Changed && value == "" { // scripts pass both flags empty for no certificate
			files = append(files, value)
		} else {
			names = append(names, value)
		}
	}
	files = slices.Compact(files)
	key.Value, key.Changed = f.tlsKey, len(files) > 0
	switch {
	case len(files) > 1:
		return nil, fmt.Errorf(`--key names the files %q, and only one can be the TLS key; write a key of the cluster with an escape, such as \x2f for /`, files)
	case len(files) == 1:
		return names, f.tlsKey.Set(files[0])
	case hasCert && len(names) > 0 && os.Getenv("ETCDCTL_KEY") == "":
		return nil, fmt.Errorf("the client certificate needs its TLS key, and none of the values of --key is a readable file with a private key: %.200q", names)
	}
	return names, nil
}

// keyFileBytesMax is far above a private key with a chain of certificates.
const keyFileBytesMax = 1 << 20

// isPrivateKeyFile looks at the content, because a cluster may well have a key named like a file, such as /etc/hosts.
func isPrivateKeyFile(name string) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 || info.Size() > keyFileBytesMax {
		return false
	}
	content, err := os.ReadFile(name)
	return err == nil && bytes.Contains(content, []byte("PRIVATE KEY-----"))
}
