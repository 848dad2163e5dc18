package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.yaml.in/yaml/v2"
)

// blocks are the nested mappings of etcd's file, with the prefix that turns their keys into flag names.
var blocks = map[string]string{
	"client-transport-security":      "",
	"peer-transport-security":        "peer-",
	"socket-options":                 "socket-",
	"discovery-config":               "discovery-",
	"discovery-config.client":        "discovery-",
	"discovery-config.client.secure": "discovery-",
	"discovery-config.client.auth":   "discovery-",
}

// irregularKeys are the nested keys whose flag has another name, or that have no flag in etcd.
var irregularKeys = map[string]*Flag{
	"client-transport-security.allowed-hostname": Lookup("client-cert-allowed-hostname"),
	"peer-transport-security.allowed-hostname":   Lookup("peer-cert-allowed-hostname"),
	"peer-transport-security.allowed-cn":         Lookup("peer-cert-allowed-cn"),
	"discovery-config.client.auth.username":      Lookup("discovery-user"),

	"client-transport-security.allowed-cn": {Name: "client-cert-allowed-cn", Kind: List,
		value: list(func(c *Config) *[]string { return &c.ClientTLS.AllowedCNs })},
	"client-transport-security.skip-client-san-verification": {Name: "skip-client-san-verification", Kind: Bool,
		value: boolean(func(c *Config) *bool { return &c.ClientTLS.SkipClientSANVerify })},
	"discovery-config.client.secure.server-name": {Name: "discovery-server-name",
		value: text(func(c *Config) *string { return &c.Discovery.ServerName })},
	"discovery-config.client.auth.token": {Name: "discovery-auth-token", secret: true,
		value: text(func(c *Config) *string { return &c.Discovery.AuthToken })},
}

// unusedEtcdKeys are the keys of etcd's file that have no flag and no effect.
var unusedEtcdKeys = []string{
	"grpc-additional-server-options", "discovery-config.client.max-request-bytes", "discovery-config.client.max-recv-bytes",
}

// readYAML applies a configuration file. As in etcd, keys are case-insensitive, the last of repeated keys counts,
// durations may be nanoseconds, and a file that sets only listen-client-urls still advertises the default.
// Unlike in etcd, strings are read as written.
func (p *Parsed) readYAML(c *Config, text []byte) error {
	var file yamlValue
	if err := yaml.Unmarshal(text, &file); err != nil {
		return explainSyntax(text, err)
	}
	if file.scalar != nil || file.list != nil {
		return explainSyntax(text, errors.New("the file must be a mapping of flag names to values"))
	}
	if err := yaml.UnmarshalStrict(text, new(any)); err != nil {
		p.warn("configuration file repeats a key; using its last value", zap.Error(err))
	}
	if hasSecondDocument(text) {
		p.misread(c, "the configuration file goes on after a line with ---, and the rest is ignored")
	}
	top := file.mapping
	if len(top) == 0 {
		p.warn("configuration file is empty; using the default for every flag")
	}
	if err := p.readBlock(c, "", top); err != nil {
		return err
	}
	if len(c.AdvertiseClientURLs) == 0 {
		return Lookup("advertise-client-urls").apply(c, defaultClientURL)
	}
	return nil
}

// hasSecondDocument reports whether anything but empty documents follows the first one.
func hasSecondDocument(text []byte) bool {
	documents := yaml.NewDecoder(bytes.NewReader(text))
	for first := true; ; first = false {
		var v yamlValue
		err := documents.Decode(&v)
		if errors.Is(err, io.EOF) {
			return false
		}
		if err != nil || !first && !v.null() {
			return true
		}
	}
}

// explainSyntax adds the usual leftovers of pasting to a parse error; the parser does not name them.
func explainSyntax(text []byte, err error) error {
	for _, leftover := range []struct{ text, name string }{
		{"\u00a0", "a non-breaking space"}, {"```", "a Markdown code fence"}, {"\n\t", "a tab as indentation"},
	} {
		if i := bytes.Index(text, []byte(leftover.text)); i >= 0 {
			return fmt.Errorf("%w (line %d has %s)", err, 1+bytes.Count(text[:i+1], []byte("\n")), leftover.name)
		}
	}
	return err
}

// readBlock applies the mapping at a dotted path, which is empty at the top level.
func (p *Parsed) readBlock(c *Config, block string, m map[string]yamlValue) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		name := strings.ToLower(key)
		path := strings.TrimPrefix(block+"."+name, ".")
		_, isBlock := blocks[path]
		var err error
		switch v := m[key]; {
		case !isBlock:
			err = p.readKey(c, path, blocks[block]+name, v)
		case v.mapping != nil:
			err = p.readBlock(c, path, v.mapping)
		case !v.null():
			err = fmt.Errorf("invalid %s: it must be a mapping", path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readKey applies one key; flag is the name of the flag that it stands for.
func (p *Parsed) readKey(c *Config, key, flag string, v yamlValue) error {
	f := cmp.Or(irregularKeys[key], Lookup(flag))
	if f == nil || flag == "config-file" || flag == "version" {
		msg := "unknown key in the configuration file is ignored"
		if near := Nearest(flag); near != "" && near != flag {
			msg += "; did you mean " + near + "?"
		}
		p.warn(msg, zap.String("key", key))
		if !v.null() && !slices.Contains(unusedEtcdKeys, key) {
			c.Misread = append(c.Misread, fmt.Sprintf("%q: %s", Redact(key), msg))
		}
		return nil
	}
	s, err := v.argument(f)
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	if s == "" && f.Kind != String && f.Kind != List || v.null() {
		return nil // "key:" without a value
	}
	if s == "" && f.Default != "" {
		return nil // etcd's sample file writes "" for "the default"
	}
	if f.Kind == String && v.typed() != s {
		p.retyped[f.Name] = v.typed()
	}
	return p.apply(c, f, s)
}

// checkRetypedDir refuses to start an empty store beside the member's data. etcd and earlier releases read "name: 01"
// as 1 and "data-dir: 010" as 8, and so used another directory.
func (p *Parsed) checkRetypedDir(c *Config) error {
	key, earlier := "data-dir", p.retyped["data-dir"]
	if name, retyped := p.retyped["name"]; retyped && p.given["data-dir"] == "" {
		key, earlier = "name", name+".braid"
	}
	if _, err := os.Stat(c.DataDir); earlier == "" || err == nil {
		return nil
	}
	if _, err := os.Stat(earlier); err != nil {
		return nil
	}
	return fmt.Errorf("%s: %s: %s used to be read as %s, and the directory %s exists; write %q to keep its data, or %q to start without it",
		p.File, key, p.given[key], p.retyped[key], earlier, p.retyped[key], p.given[key])
}
