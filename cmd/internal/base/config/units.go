package config

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"braid/cmd/internal/base/notation"
)

// The defaults of Flag.plausible.
const (
	plausibleSize     = 128 << 10
	plausibleDuration = time.Millisecond
)

// octal matches the numbers that etcd reads as octal, though they look decimal.
var octal = regexp.MustCompile(`^\s*([-+]?)0([\d_]+)\s*$`)

// SizeValue is a size flag of a command. It implements pflag.Value.
type SizeValue int64

func (v *SizeValue) String() string { return strconv.FormatInt(int64(*v), 10) }
func (v *SizeValue) Type() string   { return Size.String() }

func (v *SizeValue) Set(s string) error {
	n, err := notation.ParseSize(s)
	*v = SizeValue(n)
	return err
}

// plain parses v by the flag's kind, and returns it as Go writes it: a number in decimal and without a unit.
func (f *Flag) plain(v string) (string, error) {
	number := v
	if !f.decimal {
		number = octal.ReplaceAllString(v, "${1}0o$2")
	}
	switch f.Kind {
	case Int:
		return printed(notation.ParseInt(number))
	case Uint:
		return printed(notation.ParseUint(number))
	case Size:
		return printed(notation.ParseSize(number))
	case Duration:
		return printed(notation.ParseDuration(v))
	case Bool:
		return printed(strconv.ParseBool(v))
	}
	return v, nil
}

func printed[T int64 | uint64 | time.Duration | bool](v T, err error) (string, error) {
	return fmt.Sprint(v), parseError(err)
}

// octalNote warns of a leading zero that changes a number's value.
func (f *Flag) octalNote(v string) string {
	plain, err := f.plain(v)
	if n, notNumber := notation.ParseInt(v); err != nil || notNumber != nil || plain == v || plain == fmt.Sprint(n) || f.Kind == Bool || f.Kind == Duration {
		return ""
	}
	return fmt.Sprintf("--%s=%s is octal, as in etcd, and means %s; remove the leading zero for a decimal number", f.Name, v, plain)
}

// smallSizeNote warns of a size that probably lacks its unit. It is no error, because tests use such sizes.
func (f *Flag) smallSizeNote(v string) string {
	plain, _ := f.plain(v) // the value has been checked
	n, err := notation.ParseInt(plain)
	if f.Kind != Size || err != nil || n <= 0 || n >= cmp.Or(f.plausible, plausibleSize) {
		return ""
	}
	return fmt.Sprintf("--%s is only %d bytes; sizes take a unit, such as %dMiB", f.Name, n, n)
}

// checkNanoseconds refuses a file's plain number that was probably meant as seconds or milliseconds.
func (f *Flag) checkNanoseconds(number string) error {
	if f.successor != nil {
		f = Lookup(f.successor.flag)
	}
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || f.Fate != Implemented || n <= 0 || n >= float64(cmp.Or(f.plausible, int64(plausibleDuration))) {
		return nil // Flag.check reports what is no number
	}
	return fmt.Errorf("a plain number is nanoseconds, so %s means %v; add a unit, such as %[1]ss or %[1]sms", number, time.Duration(n))
}
