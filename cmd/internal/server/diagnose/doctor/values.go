package doctor

import (
	"slices"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// series names one series of a gauge or counter exactly as /metrics prints it, with its labels in alphabetical order.
type series string

// declared is complete once the package is initialized.
var declared []string

// declare makes every node report a series. Call it only to initialize a package-level variable.
func declare(name string) series {
	declared = append(declared, name)
	return series(name)
}

// Series returns the series that the checks read. A report carries no others, because labels can hold keys.
func Series() []string { return slices.Clone(declared) }

// of returns a member's value. It is unknown if the member's release lacks it, or if the member failed to read it.
func (s series) of(m *doctorpb.Member) (value float64, known bool) {
	value, known = m.Report.GetValues()[string(s)]
	return value, known
}

// unreadValues keeps a member whose values are unknown because of a failure from passing as healthy.
func unreadValues(m *doctorpb.Member) *Finding {
	if m.Report.ValuesError == "" {
		return nil
	}
	return &Finding{
		Code: "no-report", Severity: Warning, Area: Raft, Summary: name(m) + " could be examined only in part",
		Evidence: []string{Printable(m.Report.ValuesError)},
		Next:     []Step{readLog(name(m))},
	}
}
