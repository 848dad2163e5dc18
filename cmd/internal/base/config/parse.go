package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"

	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// UsageError is a command line that cannot be understood; the program exits with status 2, as
// etcd does. Every other error of Parse is a configuration error: status 1.
type UsageError struct{ Msg string }

func (e *UsageError) Error() string { return e.Msg }

// Notice is something Parse has to say before there is a logger.
type Notice struct {
	Level  zapcore.Level
	Text   string
	Fields []zap.Field
}

// Parsed is the outcome of Parse.
type Parsed struct {
	Config  *Config // filled in, not validated; nil when Help or Version is set
	File    string  // where the configuration was read from, "" for flags and environment
	Notices []Notice
	Help    bool
	Version bool

	given map[string]string // by flag name, from any source
	// retyped holds what YAML's types make of a file's strings, where that differs from what is written.
	retyped map[string]string
}

// Parse reads the command line (without the program's name) and the environment ("K=V" strings).
// A flag wins over its environment variable, which wins over the default; combine decides about a
// repeated flag. With --config-file or ETCD_CONFIG_FILE all other flags and variables are
// ignored, as in etcd, but see CheckUnderstood.
func Parse(args, environ []string) (*Parsed, error) {
	if len(args) == 1 && args[0] == "-v" { // beside other flags it is etcd's log verbosity, which is ignored
		return &Parsed{Version: true}, nil
	}
	line, err := parseFlags(args)
	if err != nil {
		return nil, err
	}
	given := line.values
	p := &Parsed{given: map[string]string{}, retyped: map[string]string{}}
	if given["help"] == "true" {
		p.Help = true
		return p, nil
	}
	if given["version"] == "true" {
		p.Version = true
		return p, nil
	}
	for _, warning := range line.Warnings {
		p.warn(warning)
	}
	env := environment(environ)
	file, ok := given["config-file"]
	if !ok {
		file = env["ETCD_CONFIG_FILE"]
	}
	c := &Config{}
	if file != "" {
		p.File = file
		err = p.readFile(c, file)
	} else {
		err = cmp.Or(p.readFlags(c, given, line.order, env), p.refuseConfig(given))
	}
	if err == nil {
		err = p.applyLegacy(c)
	}
	if err != nil {
		return nil, err
	}
	c.Fill()
	if file != "" {
		p.noteIgnored(c, given, env)
	}
	p.noteStrayCharacters(c)
	_, c.RegionReplicasGiven = p.given["region-replicas"]
	if err := p.checkRetypedDir(c); err != nil {
		return nil, err
	}
	err = p.checkEtcdDefaultDir(c)
	if err != nil {
		return nil, err
	}
	if policy, err := c.AutoCompaction(); err == nil && policy.Warning != "" { // Validate reports the error
		p.warn(policy.Warning)
	}
	p.Config = c
	return p, nil
}

// refuseConfig keeps a node from starting an empty store while its file goes unread. The variable may be meant for
// another program, so it is refused only if nothing names a data directory.
func (p *Parsed) refuseConfig(flags map[string]string) error {
	if v, given := flags["config"]; given {
		return &UsageError{fmt.Sprintf("--config %s would be ignored; did you mean --config-file?", v)}
	}
	if v := p.given["config"]; v != "" && p.given["data-dir"] == "" {
		return fmt.Errorf("ETCD_CONFIG=%s would be ignored; did you mean ETCD_CONFIG_FILE? Otherwise unset it, or give --data-dir", v)
	}
	return nil
}

// IsNodeCommandLine reports whether args are well-formed flags of a node. It reads no file.
func IsNodeCommandLine(args []string) bool {
	_, err := parseFlags(args)
	return err == nil
}

// FileHint suggests --config-file for a stray argument that names a YAML file. Otherwise it is empty.
func FileHint(arg string) string {
	if ext := strings.ToLower(filepath.Ext(arg)); ext == ".yaml" || ext == ".yml" || ext == ".conf" {
		return fmt.Sprintf("; did you mean --config-file %s?", arg)
	}
	return ""
}

// checkEtcdDefaultDir refuses to begin an empty store, which anyone could write, in place of an etcd that ran without
// --data-dir. Importing unasked would be wrong where that directory is another program's.
func (p *Parsed) checkEtcdDefaultDir(c *Config) error {
	dir := c.Name + ".etcd"
	switch {
	case p.given["data-dir"] != "", isAbsentOrEmpty(dir):
		return nil
	case isAbsentOrEmpty(c.DataDir):
		return fmt.Errorf("found etcd's default data directory %s: start with --data-dir=%[1]s to use its data, or with --data-dir=%s to begin an empty store", dir, c.DataDir)
	}
	p.warn("ignoring etcd's default data directory; to use its data, start with --data-dir="+dir, zap.String("data-dir", c.DataDir))
	return nil
}

// isAbsentOrEmpty is false for a directory that cannot be read.
func isAbsentOrEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return errors.Is(err, os.ErrNotExist) || err == nil && len(entries) == 0
}

// commandLine has the values of the flags, and the order in which the flags first appeared.
type commandLine struct {
	Repeats
	order []string
}

// collector is the pflag.Value of every flag: it notes what was given and decides nothing.
type collector struct {
	flag *Flag
	line *commandLine
}

func (v *collector) String() string { return v.flag.Default }
func (v *collector) Type() string   { return v.flag.Kind.String() }
func (v *collector) Set(s string) error {
	if err := v.flag.check(s); err != nil {
		return err
	}
	if _, again := v.line.values[v.flag.Name]; !again {
		v.line.order = append(v.line.order, v.flag.Name)
	}
	v.line.add(v.flag.Name, s, combine)
	return nil
}

// flagSet returns a pflag set with a row for every flag of the table, which stores its values in line.
func flagSet(line *commandLine) *pflag.FlagSet {
	fs := pflag.NewFlagSet("braid", pflag.ContinueOnError)
	fs.SortFlags = false
	fs.Usage = func() {}
	for _, f := range allFlags {
		pf := fs.VarPF(&collector{f, line}, f.Name, "", f.Usage)
		if f.Kind == Bool {
			pf.NoOptDefVal = "true"
		}
	}
	help := &Flag{Name: "help", Kind: Bool, Default: "false"}
	fs.VarPF(&collector{help, line}, "help", "h", "Print this text.").NoOptDefVal = "true"
	return fs
}

func parseFlags(args []string) (*commandLine, error) {
	line := &commandLine{}
	fs := flagSet(line)
	if err := fs.Parse(bareOldNames(longNames(args))); err != nil {
		return nil, usageError(err)
	}
	if fs.NArg() > 0 {
		return nil, &UsageError{fmt.Sprintf("%q is not a valid flag%s", fs.Arg(0), FileHint(fs.Arg(0)))}
	}
	return line, nil
}

// longNames turns -name into --name for names of the table: etcd accepts both.
func longNames(args []string) []string {
	out := make([]string, len(args))
	copy(out, args)
	for i, a := range out {
		if a == "--" {
			break
		}
		if len(a) > 1 && a[0] == '-' && a[1] != '-' {
			name, _, _ := strings.Cut(a[1:], "=")
			if name == "help" || Lookup(name) != nil || (len(name) > 1 && name[0] != 'h' && Nearest(name) != "") {
				out[i] = "-" + a
			}
		}
	}
	return out
}

// bareOldNames gives a value to the ignored names that lack one. They are booleans in etcd, and must not take the
// next flag as their value.
func bareOldNames(args []string) []string {
	for i, a := range args {
		name, isFlag := strings.CutPrefix(a, "--")
		if f := Lookup(name); isFlag && f != nil && f.Why == whyOldName && (i+1 == len(args) || strings.HasPrefix(args[i+1], "-")) {
			args[i] += "=true"
		}
	}
	return args
}

func usageError(err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) {
		name := unknown.GetSpecifiedName()
		msg := fmt.Sprintf("unknown flag --%s", name)
		if near := Nearest(name); near != "" {
			msg += fmt.Sprintf("; did you mean --%s?", near)
		}
		return &UsageError{msg + " (braid --help lists all flags)"}
	}
	var invalid *pflag.InvalidValueError
	if errors.As(err, &invalid) {
		return &UsageError{fmt.Sprintf("invalid value %q for flag -%s: %v", invalid.GetValue(), invalid.GetFlag().Name, errors.Unwrap(invalid))}
	}
	return &UsageError{err.Error()}
}

// readFlags applies the command line and the environment.
func (p *Parsed) readFlags(c *Config, given map[string]string, order []string, env map[string]string) error {
	for _, name := range order {
		err := p.apply(c, Lookup(name), given[name])
		if _, invalid := errors.AsType[*valueError](err); invalid {
			return &UsageError{err.Error()}
		} else if err != nil {
			return err
		}
	}
	used := map[string]bool{"ETCD_UNSUPPORTED_ARCH": true}
	for _, f := range allFlags {
		used[f.Env()] = true
		v := env[f.Env()]
		if v == "" {
			continue
		}
		if f.Name == "version" {
			p.warn("cannot set special environment variable", zap.String("key", f.Env()), zap.String("value", v))
			continue
		}
		if _, ok := given[f.Name]; ok {
			p.warn("environment variable is shadowed by the command-line flag", zap.String("environment-variable", f.Env()))
			continue
		}
		if err := p.apply(c, f, v); err != nil {
			return fmt.Errorf("%s: %w", f.Env(), err)
		}
		p.Notices = append(p.Notices, Notice{zapcore.InfoLevel, "recognized and used environment variable",
			[]zap.Field{zap.String("variable-name", f.Env()), zap.String("variable-value", f.loggable(v))}})
	}
	var unknown []string
	for k := range env {
		if !used[k] {
			unknown = append(unknown, k)
		}
	}
	sort.Strings(unknown)
	for _, k := range unknown {
		p.warn("unrecognized environment variable", zap.String("environment-variable", k)) // its value may be a password
	}
	return nil
}

// apply gives one flag its value and notes what the user has to know about it.
func (p *Parsed) apply(c *Config, f *Flag, v string) error {
	if err := f.apply(c, v); err != nil {
		return err
	}
	p.given[f.Name] = v
	p.annotate(f, v)
	return nil
}

// annotate adds the warnings for a flag's value.
func (p *Parsed) annotate(f *Flag, v string) {
	fields := []zap.Field{zap.String("flag", f.Name), zap.String("value", f.loggable(v))}
	if f.Fate == Inert {
		p.warn("flag is accepted but has no effect: "+f.Why, fields...)
	}
	if text := cmp.Or(f.octalNote(v), f.smallSizeNote(v)); text != "" {
		p.warn(text, fields...)
	}
	if mayHaveUser(f.Name, v) {
		p.warn("ignoring the user and password in a URL", fields...)
	}
	if f.note != nil {
		if text := f.note(v); text != "" {
			p.warn(text, fields...)
		}
	}
}

func (p *Parsed) warn(text string, fields ...zap.Field) {
	p.Notices = append(p.Notices, Notice{zapcore.WarnLevel, text, fields})
}

// environment keeps the variables that begin with ETCD_.
func environment(environ []string) map[string]string {
	env := map[string]string{}
	for _, kv := range environ {
		k, v, ok := strings.Cut(kv, "=")
		if ok && strings.HasPrefix(k, "ETCD_") {
			env[k] = v
		}
	}
	return env
}

// Nearest returns the flag whose name is closest to name, "" when none is close: at most two
// edits, or a third of the name's length for long ones.
func Nearest(name string) string {
	if name != "" && strings.HasPrefix("configuration", name) {
		return "config-file"
	}
	best, bestD := "", max(2, len(name)/3)+1
	for i := range Table {
		if f := &Table[i]; f.Why != whyOldName {
			if d := EditDistance(name, f.Name); d < bestD {
				best, bestD = f.Name, d
			}
		}
	}
	return best
}

// EditDistance is the number of single-byte insertions, deletions and replacements, and swaps of
// neighbours, that turn a into b.
func EditDistance(a, b string) int {
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		rows[i][0] = i
	}
	for j := range rows[0] {
		rows[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			d := min(rows[i-1][j]+1, rows[i][j-1]+1, rows[i-1][j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d = min(d, rows[i-2][j-2]+1)
			}
			rows[i][j] = d
		}
	}
	return rows[len(a)][len(b)]
}

// Usage is the text of --help.
func Usage() string {
	var b strings.Builder
	heading := map[string]string{
		"name": "Member:", "initial-advertise-peer-urls": "Clustering:", "region-split-keys": "Regions:",
		"cert-file": "Security:", "logger": "Logging:", "enable-pprof": "Serving:",
		"join": "Joining a running cluster (first start only):", "discovery-srv": "Discovery (first start only):", "enable-distributed-tracing": "Tracing:",
		"warning-apply-duration": "Accepted for compatibility with etcd, without effect:", "config-file": "Other:",
	}
	for i := range Table {
		f := &Table[i]
		if f.hidden || f.Why == whyOldName {
			continue
		}
		if h := heading[f.Name]; h != "" {
			fmt.Fprintf(&b, "\n%s\n", h)
		}
		fmt.Fprintf(&b, "  --%s", f.Name)
		if f.Kind != Bool {
			fmt.Fprintf(&b, " %s", f.Kind)
		}
		if f.Default != "" && f.Default != "false" {
			fmt.Fprintf(&b, " (default %s)", f.Default)
		}
		fmt.Fprintf(&b, "\n        %s", f.Usage)
		switch f.Fate {
		case Inert:
			fmt.Fprintf(&b, " [no effect: %s]", f.Why)
		case Later:
			fmt.Fprintf(&b, " [not supported: %s]", f.Why)
		}
		b.WriteByte('\n')
	}
	return strings.TrimPrefix(b.String(), "\n")
}

// readFile applies a YAML file.
func (p *Parsed) readFile(c *Config, path string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("--config-file: %w", err)
	}
	if err := p.readYAML(c, b); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	p.Notices = append(p.Notices, Notice{zapcore.InfoLevel,
		"loaded server configuration, other configuration command line flags and environment variables will be ignored if provided",
		[]zap.Field{zap.String("path", path)}})
	return nil
}
