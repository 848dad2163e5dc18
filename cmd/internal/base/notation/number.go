// Package notation reads numbers, sizes, durations, times and small text files as people write them. Each has one
// parser, which all flags of that kind share.
package notation

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

var leadingZeros = regexp.MustCompile(`^([-+]?)0[0_]*(\d)`)

// decimal removes the zeros that would make strconv read octal. The prefixes 0x, 0o and 0b remain.
func decimal(s string) string { return leadingZeros.ReplaceAllString(strings.TrimSpace(s), "$1$2") }

// ParseInt reads a whole number. It is decimal, also with leading zeros, unless it has a prefix such as 0x.
func ParseInt(s string) (int64, error) {
	n, err := strconv.ParseInt(decimal(s), 0, 64)
	return n, numberError(err, "a whole number without a unit")
}

// ParseUint is ParseInt for a number that cannot be negative.
func ParseUint(s string) (uint64, error) {
	n, err := strconv.ParseUint(decimal(s), 0, 64)
	return n, numberError(err, "a whole number without a unit or sign")
}

func numberError(err error, want string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, strconv.ErrRange):
		return strconv.ErrRange
	}
	return errors.New("invalid syntax: give " + want)
}

// sizeWithUnit is stricter than humanize, which reads 1,5GB as 15 GB and 1.000 as one byte.
var sizeWithUnit = regexp.MustCompile(`^(?i)(\d+ ?b|\d+(\.\d+)? ?[kmgtpe]i?b?)$`)

// ParseSize reads a whole number of bytes, or a number with a decimal (MB, M) or binary (MiB, Mi) unit. It accepts
// what humanize.IBytes prints, which is the format of all sizes in Braid's output.
func ParseSize(s string) (int64, error) {
	if n, err := ParseInt(s); err == nil {
		return n, nil
	}
	s = strings.TrimSpace(s)
	if n, err := humanize.ParseBytes(s); err == nil && n <= math.MaxInt64 && sizeWithUnit.MatchString(s) {
		return int64(n), nil
	}
	return 0, errors.New("must be a size below 8EiB, such as 1048576, 500MB or 1.5GiB")
}
