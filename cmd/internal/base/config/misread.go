package config

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// essentialFlag matches the flags that decide where a node's data is, which cluster it belongs to, and who may use it.
var essentialFlag = regexp.MustCompile(`^(data-dir|wal-dir)$` +
	`|^(initial-cluster|join|discovery|standby-)|-urls$|^(single-group|force-new-cluster|region-replicas|region-split-keys)$` +
	`|^(client-|peer-|tls-)|^(cert-file|key-file|trusted-ca-file|auto-tls|cipher-suites|cors|host-whitelist|auth-token|audit-log)$`)

func (f *Flag) essential() bool { return f.Fate == Implemented && essentialFlag.MatchString(f.Name) }

// CheckUnderstood returns an error if a setting was misread. A node must not found an empty cluster then: its data or
// its cluster may be elsewhere, and anyone might write to the new one.
func (c *Config) CheckUnderstood() error {
	if len(c.Misread) == 0 {
		return nil
	}
	return fmt.Errorf("refusing to found an empty cluster in %q until the configuration is corrected: %s", c.DataDir, strings.Join(c.Misread, "; "))
}

// MisreadMetric counts the settings for which CheckUnderstood fails.
func (c *Config) MisreadMetric() prometheus.Collector {
	return prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "braid_config_misread_settings", Help: "Settings that were ignored or not understood at the start. The log names them."},
		func() float64 { return float64(len(c.Misread)) })
}

func (p *Parsed) misread(c *Config, text string) {
	p.warn(text)
	c.Misread = append(c.Misread, text)
}

// noteIgnored names the flags and variables that a configuration file has displaced. It quotes no value, which may be
// a password.
func (p *Parsed) noteIgnored(c *Config, flags, env map[string]string) {
	for _, f := range allFlags {
		if f.Name == "config-file" || f.Name == "version" {
			continue
		}
		if v, given := flags[f.Name]; given {
			p.noteIgnoredSetting(c, f, "--"+f.Name, v)
		}
		if v := env[f.Env()]; v != "" {
			p.noteIgnoredSetting(c, f, f.Env(), v)
		}
	}
}

func (p *Parsed) noteIgnoredSetting(c *Config, f *Flag, source, v string) {
	inFile := strings.TrimSpace(p.given[f.Name]) != "" // a template's empty value says nothing
	namesDir := f.Name == "name" && p.given["data-dir"] == ""
	text := source + " is ignored beside a configuration file"
	switch {
	case inFile: // the Debian unit's variables are defaults for the file to override
		p.Notices = append(p.Notices, Notice{zapcore.InfoLevel, text + ", which sets it too", nil})
	case (f.essential() || namesDir) && !f.inForce(c, v):
		p.misread(c, fmt.Sprintf("%s: set %s in %s, or remove it", text, f.Name, p.File))
	default:
		p.warn(text, zap.String("path", p.File))
	}
}

// inForce reports whether c has the value v for the flag anyway.
func (f *Flag) inForce(c *Config, v string) bool {
	given := &Config{}
	return f.value != nil && f.apply(given, v) == nil && f.value.get(given) == f.value.get(c)
}

// noteStrayCharacters finds names and paths that hold a part of the syntax around them, as from a file of variables
// with Windows line ends. They are used as given, because a directory may already have such a name.
func (p *Parsed) noteStrayCharacters(c *Config) {
	for i := range Table {
		f := &Table[i]
		if _, given := p.given[f.Name]; !given || f.Kind != String || f.secret || !f.essential() && f.Name != "name" {
			continue
		}
		v := f.value.get(c)
		if stray := strayCharacter(v); stray != "" {
			p.misread(c, fmt.Sprintf("the value %q of %s has %s, which counts as a part of it", f.loggable(v), f.Name, stray))
		}
	}
}

// strayCharacter describes what v was probably not meant to hold, or returns "".
func strayCharacter(v string) string {
	invisible := func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }
	first, size := utf8.DecodeRuneInString(v)
	switch {
	case strings.Contains(v, "\r"):
		return "a carriage return"
	case strings.ContainsFunc(v, unicode.IsControl):
		return "a control character"
	case strings.TrimFunc(v, invisible) != v:
		return "a space or an invisible character at one end"
	case (first == '"' || first == '\'') && strings.HasSuffix(v[size:], v[:size]):
		return "a pair of quotes around it"
	}
	return ""
}
