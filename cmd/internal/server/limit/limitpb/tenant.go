package limitpb

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
)

// tenantsListedMax bounds the tenants that a node reports, and those of a listing.
const tenantsListedMax = 1000

// QuotaUsed returns the fraction of its quota that a tenant holds, or zero if it has none or is not measured.
func (t *Tenant) QuotaUsed() float64 {
	if t.GetSize() == 0 {
		return 0
	}
	return float64(t.GetLiveBytes()) / float64(t.Size)
}

// RateUsed returns the fraction of its rate that a tenant has used lately, or zero if it has none.
func (t *Tenant) RateUsed() float64 {
	if t.GetRate() == 0 {
		return 0
	}
	return t.UnitsPerSecond / float64(t.Rate)
}

// SecondsBehind returns how long a tenant's rate takes to pay its debt and serve the requests that wait.
func (t *Tenant) SecondsBehind() float64 {
	if t.GetRate() == 0 {
		return 0
	}
	return float64(t.BacklogUnits) / float64(t.Rate)
}

// Describe returns one printable line with a tenant's use of its limits, and its refusals.
func (t *Tenant) Describe() string {
	var parts []string
	switch quota := humanize.IBytes(uint64(t.Size)); {
	case t.Size > 0 && t.LiveBytes == nil:
		parts = append(parts, "is not yet measured against its quota of "+quota)
	case t.Size > 0:
		parts = append(parts, fmt.Sprintf("holds %s of %s (%.0f%%)", humanize.IBytes(uint64(*t.LiveBytes)), quota, 100*t.QuotaUsed()))
	}
	if t.Rate > 0 {
		parts = append(parts, fmt.Sprintf("uses %.0f of %d units/s", t.UnitsPerSecond, t.Rate))
	}
	if behind := t.SecondsBehind(); behind >= 1 {
		parts = append(parts, fmt.Sprintf("needs %.0f s of its rate for past and waiting requests", behind))
	}
	for _, figure := range []struct {
		perSecond float64
		format    string
	}{
		{t.WaitedPerSecond, "%.1f requests/s wait for its rate"},
		{t.RefusedPerSecond, "its rate refuses %.1f requests/s"},
		{t.QuotaRefusedPerSecond, "its quota refuses %.1f requests/s"},
	} {
		if figure.perSecond >= Noticeable {
			parts = append(parts, fmt.Sprintf(figure.format, figure.perSecond))
		}
	}
	return fmt.Sprintf(`"%s" %s`, t.Prefix, strings.Join(parts, "; "))
}

// Noticeable is the least figure per second that does not round to 0.0. One event stays above it for seven seconds.
const Noticeable = 0.05

// MergeTenants adds up what the nodes report, and puts the most troubled tenants first.
func MergeTenants(reports ...[]*Tenant) []*Tenant {
	byPrefix := map[string]*Tenant{}
	for _, t := range slices.Concat(reports...) {
		sum := byPrefix[t.Prefix]
		if sum == nil {
			sum = &Tenant{Prefix: t.Prefix, Size: t.Size, Rate: t.Rate}
			byPrefix[t.Prefix] = sum
		}
		sum.LiveBytes = cmp.Or(sum.LiveBytes, t.LiveBytes)
		sum.BacklogUnits += t.BacklogUnits
		sum.UnitsPerSecond += t.UnitsPerSecond
		sum.WaitedPerSecond += t.WaitedPerSecond
		sum.RefusedPerSecond += t.RefusedPerSecond
		sum.QuotaRefusedPerSecond += t.QuotaRefusedPerSecond
	}
	return mostTroubled(byPrefix)
}

// mostTroubled orders tenants by their refusals, and then by how close they are to a limit.
func mostTroubled(byPrefix map[string]*Tenant) []*Tenant {
	refusals := func(t *Tenant) float64 { return t.RefusedPerSecond + t.QuotaRefusedPerSecond }
	closeness := func(t *Tenant) float64 { return max(t.QuotaUsed(), t.RateUsed(), t.SecondsBehind()) }
	sorted := slices.SortedFunc(maps.Values(byPrefix), func(a, b *Tenant) int {
		return cmp.Or(cmp.Compare(refusals(b), refusals(a)), cmp.Compare(closeness(b), closeness(a)), cmp.Compare(a.Prefix, b.Prefix))
	})
	return sorted[:min(len(sorted), tenantsListedMax)]
}
