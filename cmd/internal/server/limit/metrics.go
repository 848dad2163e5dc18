package limit

import (
	"cmp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/server/limit/limitpb"
)

func describe(name, label, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{label}, nil)
}

var (
	descSize          = describe("braid_limit_size_bytes", "limit", "The limit's quota, on PD's leader.")
	descUsed          = describe("braid_limit_used_bytes", "limit", "Live bytes of the limit's largest prefix at the last scan, on PD's leader.")
	descFull          = describe("braid_limit_full_prefixes", "limit", "Prefixes that have reached the limit's quota, on PD's leader.")
	descQuotaRefusals = describe("braid_limit_quota_refused_total", "limit", "Requests that were refused because a prefix was full.")
	descRateWaits     = describe("braid_limit_rate_exceeded_total", "limit", "Requests that found the limit's rate used up.")
	descRateRefusals  = describe("braid_limit_rate_refused_total", "limit", "Requests that did not get their turn at the limit's rate.")
	descTenantRefused = describe("braid_tenant_rate_refused_per_second", "tenant", "Requests that a tenant's rate refuses, for the tenants with the most.")
	descTenantUsed    = describe("braid_tenant_quota_used_ratio", "tenant", "Live bytes over the quota, for the fullest tenants, on PD's leader.")
)

// tenantSeriesMax bounds the series of each metric by tenant, since clients choose the children of a pattern.
const tenantSeriesMax = 20

// series are the values of the metrics of one limit.
type series struct {
	measured, quota, rate                  bool
	size, used, full                       int64
	quotaRefusals, rateWaits, rateRefusals int64
}

func (r *rule) series(leading bool) series {
	return series{
		measured: leading && r.Usage != nil, quota: r.Values.Size > 0, rate: r.Values.Rate > 0,
		size: r.Values.Size, used: r.Usage.GetLargest(), full: int64(len(r.Usage.GetFull())),
		quotaRefusals: r.quotaRefusals.Load(), rateWaits: r.rateWaits.Load(), rateRefusals: r.rateRefusals.Load(),
	}
}

// add combines two limits. The sizes are those of the fuller one, so that an alert on their ratio still fires.
func (a *series) add(b series) {
	fullness := func(s series) float64 { return float64(s.used) / float64(max(s.size, 1)) }
	if b.measured && (!a.measured || fullness(b) > fullness(*a)) {
		a.measured, a.size, a.used = true, b.size, b.used
	}
	a.quota = a.quota || b.quota
	a.rate = a.rate || b.rate
	a.full += b.full
	a.quotaRefusals += b.quotaRefusals
	a.rateWaits += b.rateWaits
	a.rateRefusals += b.rateRefusals
}

func (a *series) collect(ch chan<- prometheus.Metric, label string) {
	send := func(when bool, d *prometheus.Desc, kind prometheus.ValueType, n int64) {
		if when {
			ch <- prometheus.MustNewConstMetric(d, kind, float64(n), label)
		}
	}
	send(a.measured, descSize, prometheus.GaugeValue, a.size)
	send(a.measured, descUsed, prometheus.GaugeValue, a.used)
	send(a.measured, descFull, prometheus.GaugeValue, a.full)
	send(a.quota, descQuotaRefusals, prometheus.CounterValue, a.quotaRefusals)
	send(a.rate, descRateWaits, prometheus.CounterValue, a.rateWaits)
	send(a.rate, descRateRefusals, prometheus.CounterValue, a.rateRefusals)
}

// Metrics returns the metrics of the limits. Without names, each metric has one series with an empty label, because
// patterns and tenants are parts of keys.
func (s *Service) Metrics(names bool) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{s, names})
	return registry
}

type collector struct {
	s     *Service
	names bool
}

// Describe implements prometheus.Collector. There are no series without limits.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.s
	var all series
	for pattern, r := range s.current().rules {
		one := r.series(s.stored.Load() != nil)
		if !c.names {
			all.add(one)
		} else {
			one.collect(ch, pattern)
		}
	}
	all.collect(ch, "")
	var rated, measured []*limitpb.Tenant
	for _, t := range s.Tenants() {
		if t.Rate > 0 {
			rated = append(rated, t)
		}
		if t.Size > 0 && t.LiveBytes != nil {
			measured = append(measured, t)
		}
	}
	c.collectHighest(ch, descTenantRefused, rated, (*limitpb.Tenant).GetRefusedPerSecond)
	c.collectHighest(ch, descTenantUsed, measured, (*limitpb.Tenant).QuotaUsed)
}

func (c collector) collectHighest(ch chan<- prometheus.Metric, d *prometheus.Desc, tenants []*limitpb.Tenant, value func(*limitpb.Tenant) float64) {
	slices.SortStableFunc(tenants, func(a, b *limitpb.Tenant) int { return cmp.Compare(value(b), value(a)) })
	for _, t := range tenants[:min(len(tenants), tenantSeriesMax)] {
		if !c.names {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value(t), "")
			return
		}
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value(t), t.Prefix)
	}
}
