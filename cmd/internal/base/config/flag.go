package config

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"braid/cmd/internal/base/endpoint"
)

// Fate says what giving a flag does.
type Fate uint8

const (
	// Implemented: the flag does what it does in etcd.
	Implemented Fate = iota
	// Inert: accepted with a warning; the thing it tunes does not exist here.
	Inert
	// Later: refused unless it is given its default, because what it asks for is not built yet
	// and pretending would break a promise.
	Later
)

func (f Fate) String() string { return [...]string{"implemented", "inert", "later"}[f] }

// Kind is the type of a flag's value as the help text names it.
type Kind uint8

const (
	String Kind = iota
	Int
	Uint
	Bool
	Duration
	List
	Size // bytes, with an optional unit
)

func (k Kind) String() string {
	return [...]string{"string", "int", "uint", "bool", "duration", "list", "size"}[k]
}

// Flag is one row of the table.
type Flag struct {
	Name    string
	Kind    Kind
	Default string
	Usage   string
	Fate    Fate
	// Why is shown when an inert or later flag is given.
	Why string
	// also lists values of a later flag, besides the default, that ask for nothing.
	also []string
	// choices are the only values that a flag without effect accepts; empty: any of its kind.
	choices []string
	// enforced is the value in effect whatever is given, if any.
	enforced string
	// note says what the user has to know about a value, "" for nothing; may be nil.
	note func(v string) string
	// plausible is the smallest likely value: of a size, or of a duration written in nanoseconds. Below it, a unit
	// was probably left out. Zero selects the default for the kind.
	plausible int64
	// decimal is set for numbers that etcd has no flag for. In the others, a leading zero means octal, as in etcd.
	decimal bool
	// hidden flags are for tests and left out of the help text.
	hidden bool
	// secret values are never logged.
	secret bool
	// successor is set for a legacy flag that has another name today.
	successor *successor
	value     value // nil for flags that Parse handles itself and for those without effect
}

// Env is the environment variable of the flag.
func (f *Flag) Env() string {
	return "ETCD_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
}

// deprecated is a note for whatever value is given: what etcd says of the flag, word for word.
func deprecated(text string) func(string) string {
	return func(string) string { return text }
}

// check parses v by kind only, so that inert and later flags still refuse nonsense.
func (f *Flag) check(v string) error {
	if len(f.choices) > 0 && !slices.Contains(f.choices, v) {
		return fmt.Errorf("invalid value %q", v)
	}
	_, err := f.plain(v)
	return err
}

// valueError is a value that a flag does not accept.
type valueError struct {
	flag  *Flag
	value string
	err   error
}

func (e *valueError) Error() string {
	if mayHaveUser(e.flag.Name, e.value) { // the parser's error may quote a part of the password
		return fmt.Sprintf("invalid value for --%s: an address cannot hold a user or a password", e.flag.Name)
	}
	return fmt.Sprintf("invalid value %q for --%s: %v", e.flag.loggable(e.value), e.flag.Name, parseError(e.err))
}

// apply gives the flag the value v.
func (f *Flag) apply(c *Config, v string) error {
	if err := f.check(v); err != nil {
		return &valueError{f, v, err}
	}
	switch f.Fate {
	case Later:
		if v != f.Default && !slices.Contains(f.also, v) {
			return fmt.Errorf("--%s=%s is refused: %s", f.Name, v, f.Why)
		}
	case Inert:
		if c.Inert == nil {
			c.Inert = map[string]string{}
		}
		c.Inert[f.Name] = cmp.Or(f.enforced, v)
	}
	if f.value != nil {
		plain, _ := f.plain(v) // checked above
		plain, err := f.withoutSecrets(plain)
		if err == nil {
			err = f.value.set(c, plain)
		}
		if err != nil {
			return &valueError{f, v, err}
		}
	}
	return nil
}

// field makes a log field of the flag's value.
func (f *Flag) field(v string) zap.Field {
	v = f.loggable(v)
	switch f.Kind {
	case Int, Uint, Size:
		if n, err := strconv.ParseInt(v, 0, 64); err == nil {
			return zap.Int64(f.Name, n)
		}
	case Bool:
		if b, err := strconv.ParseBool(v); err == nil {
			return zap.Bool(f.Name, b)
		}
	case List:
		if v == "" {
			return zap.Strings(f.Name, []string{})
		}
		return zap.Strings(f.Name, strings.Split(v, ","))
	}
	return zap.String(f.Name, v)
}

// parseError strips the function name and the value from a strconv error; the caller names both
// the flag and the value.
func parseError(err error) error {
	if ne, ok := err.(*strconv.NumError); ok {
		return ne.Err
	}
	return err
}

// value ties a flag to a field of Config, in both directions.
type value interface {
	set(c *Config, v string) error
	get(c *Config) string
}

type field[T any] struct {
	at    func(c *Config) *T
	parse func(string) (T, error)
	print func(T) string
}

func (f field[T]) set(c *Config, v string) error {
	t, err := f.parse(v)
	if err == nil {
		*f.at(c) = t
	}
	return err
}

func (f field[T]) get(c *Config) string { return f.print(*f.at(c)) }

func text(at func(c *Config) *string) value {
	return field[string]{at, func(s string) (string, error) { return s, nil }, func(s string) string { return s }}
}

// oneOf is a text that must be one of the choices.
func oneOf(at func(c *Config) *string, choices ...string) value {
	return field[string]{at, func(s string) (string, error) {
		if !slices.Contains(choices, s) {
			return "", fmt.Errorf("must be one of %s", strings.Join(choices, ", "))
		}
		return s, nil
	}, func(s string) string { return s }}
}

func boolean(at func(c *Config) *bool) value {
	return field[bool]{at, strconv.ParseBool, strconv.FormatBool}
}

// inverted is a flag that is on by default: the field says that it is off, so that its zero value
// is the default.
func inverted(at func(c *Config) *bool) value {
	return field[bool]{at, func(s string) (bool, error) {
		b, err := strconv.ParseBool(s)
		return !b, err
	}, func(off bool) string { return strconv.FormatBool(!off) }}
}

// number must be positive: 0 would be taken for "use the default".
func number[T int | uint | uint32](at func(c *Config) *T, bits int) value {
	return field[T]{at, func(s string) (T, error) {
		n, err := strconv.ParseUint(s, 0, bits)
		if err == nil && n == 0 {
			err = fmt.Errorf("must be greater than 0")
		}
		return T(n), err
	}, func(n T) string { return strconv.FormatUint(uint64(n), 10) }}
}

// numberOrDefault is a number for which etcd takes 0 to mean the default.
func numberOrDefault[T uint | uint32](at func(c *Config) *T, bits int) value {
	f := number(at, bits).(field[T])
	f.parse = func(s string) (T, error) {
		n, err := strconv.ParseUint(s, 0, bits)
		return T(n), err
	}
	return f
}

// logLevel accepts every spelling that zap does, as etcd does.
func logLevel(at func(c *Config) *string) value {
	return field[string]{at, func(s string) (string, error) {
		level, err := zapcore.ParseLevel(s)
		if err != nil {
			return "", fmt.Errorf("must be one of debug, info, warn, error, dpanic, panic, fatal")
		}
		return level.String(), nil
	}, func(s string) string { return s }}
}

// size is a count or a number of bytes where the command line's 0 and less mean "off"; off is stored as -1 because a zero field
// means "use the default".
func size(at func(c *Config) *int64) value {
	return field[int64]{at, func(s string) (int64, error) {
		n, err := strconv.ParseInt(s, 0, 64)
		if n <= 0 {
			n = -1
		}
		return n, err
	}, func(n int64) string { return strconv.FormatInt(max(n, 0), 10) }}
}

// integer is a number that is stored as given.
func integer(at func(c *Config) *int64) value {
	return field[int64]{at, func(s string) (int64, error) { return strconv.ParseInt(s, 0, 64) }, func(n int64) string { return strconv.FormatInt(n, 10) }}
}

// interval is a duration where the command line's 0 means "off"; off is stored as -1 because a
// zero field means "use the default".
func interval(at func(c *Config) *time.Duration) value {
	return field[time.Duration]{at, func(s string) (time.Duration, error) {
		d, err := time.ParseDuration(s)
		if err == nil && d <= 0 {
			d = -1
		}
		return d, err
	}, func(d time.Duration) string {
		if d < 0 {
			return "0s"
		}
		return d.String()
	}}
}

// slack is an interval that must not be negative.
func slack(at func(c *Config) *time.Duration) value {
	f := interval(at).(field[time.Duration])
	off := f.parse
	f.parse = func(s string) (time.Duration, error) {
		if d, err := time.ParseDuration(s); err == nil && d < 0 {
			return 0, fmt.Errorf("must not be negative")
		}
		return off(s)
	}
	return f
}

// duration must not be negative; 0 means the default, as in etcd.
func duration(at func(c *Config) *time.Duration) value {
	return field[time.Duration]{at, func(s string) (time.Duration, error) {
		d, err := time.ParseDuration(s)
		if err == nil && d < 0 {
			err = fmt.Errorf("must not be negative")
		}
		return d, err
	}, time.Duration.String}
}

func list(at func(c *Config) *[]string) value {
	return field[[]string]{at, func(s string) ([]string, error) {
		var out []string
		for _, e := range strings.Split(s, ",") {
			if e = strings.TrimSpace(e); e != "" && !slices.Contains(out, e) {
				out = append(out, e)
			}
		}
		return out, nil
	}, func(l []string) string { return strings.Join(l, ",") }}
}

// urls is a list of URLs, sorted and without repetitions; only some may be empty.
func urls(at func(c *Config) *[]url.URL, mayBeEmpty bool) value {
	return field[[]url.URL]{at, func(s string) ([]url.URL, error) {
		if strings.TrimSpace(s) == "" {
			if mayBeEmpty {
				return nil, nil
			}
			return nil, fmt.Errorf("at least one URL is needed")
		}
		us, err := types.NewURLs(strings.Split(s, ","))
		if err != nil {
			return nil, err
		}
		return slices.CompactFunc([]url.URL(us), func(a, b url.URL) bool { return a.String() == b.String() }), nil
	}, func(us []url.URL) string { return types.URLs(us).String() }}
}

// endpoints is a list of another cluster's client addresses, sorted and without repetitions. Fill adds missing schemes.
func endpoints(at func(c *Config) *[]url.URL) value {
	f := urls(at, true).(field[[]url.URL])
	f.parse = func(s string) (us []url.URL, _ error) {
		for item := range strings.SplitSeq(s, ",") {
			if strings.TrimSpace(item) == "" {
				continue
			}
			e, err := endpoint.Parse(item)
			if err != nil {
				return nil, err
			}
			us = append(us, e.URL())
		}
		if len(us) == 0 && strings.TrimSpace(s) != "" {
			return nil, fmt.Errorf("at least one endpoint is needed")
		}
		(*types.URLs)(&us).Sort()
		return slices.Compact(us), nil
	}
	return f
}

func urlsMap(at func(c *Config) *types.URLsMap) value {
	return field[types.URLsMap]{at, func(s string) (types.URLsMap, error) {
		if strings.TrimSpace(s) == "" {
			return nil, nil
		}
		members := strings.Split(s, ",")
		for i := range members {
			members[i] = strings.TrimSpace(members[i])
		}
		return types.NewURLsMap(strings.Join(members, ","))
	}, func(m types.URLsMap) string { return m.String() }}
}

func splitKeys(at func(c *Config) *[][]byte) value {
	return field[[][]byte]{at, func(s string) ([][]byte, error) { return ParseSplitKeys(strings.Trim(s, blanks)) }, FormatSplitKeys}
}
