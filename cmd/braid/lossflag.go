package main

import (
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/tools/cli"
	"braid/pd/pdpb"
)

// allLosses is the value of a bare --accept-loss.
const allLosses = "all"

// lossFlag is --accept-loss, with or without region ids.
type lossFlag struct {
	bare    int // uses without ids
	regions []pdpb.RegionID
}

func (l *lossFlag) Type() string { return "regions" }

var _ cli.Accumulator = (*lossFlag)(nil)

func (l *lossFlag) Accumulates() {}

func (l *lossFlag) String() string { return strings.Trim(fmt.Sprint(l.regions), "[]") }

func (l *lossFlag) Set(value string) error {
	if value == allLosses {
		l.bare++
		return nil
	}
	var ids []pdpb.RegionID
	for field := range strings.SplitSeq(value, ",") {
		id, err := notation.ParseUint(field)
		if err != nil {
			return fmt.Errorf("%q is not the id of a region", field)
		}
		ids = append(ids, pdpb.RegionID(id))
	}
	l.regions = append(l.regions, ids...)
	return nil
}

// takeValues returns the arguments that are not values of the flag. Its value is optional, so pflag takes the ids in
// "--accept-loss 3,4" for an argument.
func (l *lossFlag) takeValues(args []string) []string {
	for l.bare > 0 && len(args) > 0 && l.Set(args[0]) == nil {
		l.bare, args = l.bare-1, args[1:]
	}
	return args
}

func (l *lossFlag) accepts(region pdpb.RegionID) bool {
	return l.bare > 0 || slices.Contains(l.regions, region)
}
