package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
)

// The defaults of Flag.plausible.
const (
	plausibleSize     = 128 << 10
	plausibleDuration = time.Millisecond
)

// sizeWithUnit is stricter than humanize, which reads 1,5GB as 15 GB and 1.000 as one byte.
var sizeWithUnit = regexp.MustCompile(`^(?i)(\d+ ?b|\d+(\.\d+)? ?[kmgtpe]i?b?)$`)

// ParseSize reads a whole number of bytes, or a number with a decimal (MB, M) or binary (MiB, Mi) unit.
func ParseSize(s string) (int64, error) {
	if n, err := strconv.ParseInt(s, 0, 64); err == nil {
		return n, nil
	}
	if n, err := humanize.ParseBytes(s); err == nil && n <= math.MaxInt64 && sizeWithUnit.MatchString(s) {
		return int64(n), nil
	}
	return 0, errors.New("must be a size below 8EiB, such as 1048576, 500MB or 1.5GiB")
}

// SizeValue is a size flag of a command. It implements pflag.Value.
type SizeValue int64

func (v *SizeValue) String() string { return strconv.FormatInt(int64(*v), 10) }
func (v *SizeValue) Type() string   { return Size.String() }

func (v *SizeValue) Set(s string) error {
	n, err := ParseSize(s)
	*v = SizeValue(n)
	return err
}

// plain returns a checked value without its size unit.
func (f *Flag) plain(v string) string {
	if n, err := ParseSize(v); f.Kind == Size && err == nil {
		return strconv.FormatInt(n, 10)
	}
	return v
}

// smallSizeNote warns of a size that probably lacks its unit. It is no error, because tests use such sizes.
func (f *Flag) smallSizeNote(v string) string {
	n, err := ParseSize(v)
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
