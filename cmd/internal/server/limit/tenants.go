package limit

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"braid/cmd/internal/server/limit/limitpb"
)

// Tenants returns what this node knows of the prefixes with a quota or a rate, the most troubled first: its own
// traffic, and their sizes if it leads PD. limitpb.MergeTenants adds up those of several nodes.
func (s *Service) Tenants() []*limitpb.Tenant { return s.tenantsUnder("") }

// tenantsUnder is Tenants within a prefix. It filters first, so that a quiet tenant is not cut off a long list.
func (s *Service) tenantsUnder(within string) []*limitpb.Tenant {
	byPrefix := map[string]*limitpb.Tenant{}
	limits := s.current()
	tenant := func(prefix string) *limitpb.Tenant {
		if byPrefix[prefix] == nil {
			byPrefix[prefix] = limits.tenant(prefix)
		}
		return byPrefix[prefix]
	}
	if l := s.leading.Load(); l != nil {
		for prefix, live := range l.sizes() {
			tenant(prefix).LiveBytes = new(live)
		}
	}
	s.mu.Lock()
	active := make(map[string]averages, len(s.activity.prefixes))
	for prefix, v := range s.activity.prefixes {
		active[prefix] = *v
	}
	s.mu.Unlock()
	for prefix, v := range active {
		t := tenant(prefix)
		t.UnitsPerSecond = v.units
		t.BacklogUnits = v.backlog
		t.WaitedPerSecond = v.waited
		t.RefusedPerSecond = v.refused
		t.QuotaRefusedPerSecond = v.quotaRefused
	}
	maps.DeleteFunc(byPrefix, func(prefix string, t *limitpb.Tenant) bool {
		return t.Size == 0 && t.Rate == 0 || !strings.HasPrefix(prefix, within)
	})
	return limitpb.MergeTenants(slices.Collect(maps.Values(byPrefix)))
}

// MostTroubled returns the first of Tenants, as many as a diagnosis needs.
func (s *Service) MostTroubled() []*limitpb.Tenant {
	tenants := s.Tenants()
	return tenants[:min(len(tenants), fullListedMax)]
}

// underLimits gives reported tenants the stored limits, and drops those that have none left. Members learn of a change
// only with the leader's next update.
func underLimits(reported []*limitpb.Tenant, limits []*limitpb.Limit) []*limitpb.Tenant {
	stored := table{}
	for _, l := range limits {
		stored.add(&rule{Limit: l})
	}
	for _, t := range reported {
		if prefix, err := strconv.Unquote(`"` + t.Prefix + `"`); err == nil {
			current := stored.tenant(prefix)
			t.Size, t.Rate = current.Size, current.Rate
		}
	}
	return slices.DeleteFunc(reported, func(t *limitpb.Tenant) bool { return t.Size == 0 && t.Rate == 0 })
}

// restrict removes what a listing says about keys outside a prefix. Of a limit around the prefix, only the values stay.
func restrict(list *limitpb.ListResponse, prefix string) {
	if prefix == "" {
		return
	}
	list.Ignored = nil
	list.Tenants = slices.DeleteFunc(list.Tenants, func(t *limitpb.Tenant) bool {
		name, err := strconv.Unquote(`"` + t.Prefix + `"`)
		return err != nil || !strings.HasPrefix(name, prefix)
	})
	var kept []*limitpb.Limit
	for _, l := range list.Limits {
		switch b := base(l.Pattern); {
		case strings.HasPrefix(b, prefix):
			kept = append(kept, l)
		case strings.HasPrefix(prefix, b):
			kept = append(kept, &limitpb.Limit{Pattern: l.Pattern, Values: l.Values})
		}
	}
	list.Limits = kept
}

// tenant returns a prefix with the limits that apply to it as a whole.
func (t table) tenant(prefix string) *limitpb.Tenant {
	quoted := strconv.Quote(prefix)
	tenant := &limitpb.Tenant{Prefix: quoted[1 : len(quoted)-1]}
	m := t.match([]byte(prefix))
	if m.size.rule != nil && len(m.size.prefix) == len(prefix) {
		tenant.Size = m.size.Values.Size
	}
	if m.rate.rule != nil && len(m.rate.prefix) == len(prefix) {
		tenant.Rate = m.rate.Values.Rate
	}
	return tenant
}

// sizes returns the live bytes of each prefix at its last scan.
func (l *loop) sizes() map[string]int64 {
	l.planning.Lock()
	defer l.planning.Unlock()
	sizes := map[string]int64{}
	for _, q := range l.planner.quotas {
		for prefix, a := range q.accounts {
			if a.measured > 0 || a.live > 0 {
				sizes[prefix] = a.live
			}
		}
	}
	return sizes
}
