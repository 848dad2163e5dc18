package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"
	"sigs.k8s.io/yaml"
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

// readYAML applies a configuration file. As in etcd, keys are case-insensitive, the last of repeated keys counts,
// durations may be nanoseconds, and a file that sets only listen-client-urls still advertises the default.
func (p *Parsed) readYAML(c *Config, text []byte) error {
	raw, err := yaml.YAMLToJSON(text)
	if err != nil {
		return explainSyntax(text, err)
	}
	if _, err := yaml.YAMLToJSONStrict(text); err != nil {
		p.warn("configuration file repeats a key; using its last value", zap.Error(err))
	}
	var top map[string]any
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber() // a quota does not fit in a float
	if err := dec.Decode(&top); err != nil {
		return fmt.Errorf("the file must be a mapping of flag names to values: %w", err)
	}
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
func (p *Parsed) readBlock(c *Config, block string, m map[string]any) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		name := strings.ToLower(key)
		path := strings.TrimPrefix(block+"."+name, ".")
		_, isBlock := blocks[path]
		var err error
		switch nested, isMapping := m[key].(map[string]any); {
		case !isBlock:
			err = p.readKey(c, path, blocks[block]+name, m[key])
		case isMapping:
			err = p.readBlock(c, path, nested)
		case m[key] != nil:
			err = fmt.Errorf("invalid %s: it must be a mapping", path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readKey applies one key; flag is the name of the flag that it stands for.
func (p *Parsed) readKey(c *Config, key, flag string, v any) error {
	f := cmp.Or(irregularKeys[key], Lookup(flag))
	if f == nil || flag == "config-file" || flag == "version" {
		msg := "unknown key in the configuration file is ignored"
		if near := Nearest(flag); near != "" {
			msg += "; did you mean " + near + "?"
		}
		p.warn(msg, zap.String("key", key))
		return nil
	}
	s, err := scalar(f, v)
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	if s == "" && f.Kind != String && f.Kind != List || v == nil {
		return nil // "key:" without a value
	}
	if s == "" && f.Default != "" {
		return nil // etcd's sample file writes "" for "the default"
	}
	return p.apply(c, f, s)
}

// scalar writes a YAML value the way the command line would.
func scalar(f *Flag, v any) (string, error) {
	switch t := v.(type) {
	case nil:
		return "", nil
	case string:
		return t, nil
	case bool:
		return strconv.FormatBool(t), nil
	case json.Number:
		if f.Kind == Duration {
			return t.String() + "ns", nil
		}
		return t.String(), nil
	case []any:
		if f.Kind != List {
			return "", fmt.Errorf("must not be a list")
		}
		parts := make([]string, len(t))
		for i, e := range t {
			s, ok := e.(string)
			if !ok {
				return "", fmt.Errorf("must be a list of strings")
			}
			parts[i] = s
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("must not be a mapping")
}
