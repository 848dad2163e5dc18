package limit

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"
)

func describe(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"limit"}, nil)
}

var (
	descSize          = describe("braid_limit_size_bytes", "The limit's quota, on PD's leader.")
	descUsed          = describe("braid_limit_used_bytes", "Live bytes of the limit's largest prefix at the last scan, on PD's leader.")
	descFull          = describe("braid_limit_full_prefixes", "Prefixes that have reached the limit's quota, on PD's leader.")
	descQuotaRefusals = describe("braid_limit_quota_refused_total", "Requests that were refused because a prefix was full.")
	descRateWaits     = describe("braid_limit_rate_exceeded_total", "Requests that found the limit's rate used up.")
	descRateRefusals  = describe("braid_limit_rate_refused_total", "Requests that did not get their turn at the limit's rate.")
)

// Describe implements prometheus.Collector. There are no series without limits.
func (s *Service) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	for pattern, r := range cmp.Or(s.state.Load(), noLimits).rules {
		send := func(when bool, d *prometheus.Desc, kind prometheus.ValueType, n int64) {
			if when {
				ch <- prometheus.MustNewConstMetric(d, kind, float64(n), pattern)
			}
		}
		measured := r.Usage != nil && s.stored.Load() != nil
		send(measured, descSize, prometheus.GaugeValue, r.Values.Size)
		send(measured, descUsed, prometheus.GaugeValue, r.Usage.GetLargest())
		send(measured, descFull, prometheus.GaugeValue, int64(len(r.Usage.GetFull())))
		send(r.Values.Size > 0, descQuotaRefusals, prometheus.CounterValue, r.quotaRefusals.Load())
		send(r.Values.Rate > 0, descRateWaits, prometheus.CounterValue, r.rateWaits.Load())
		send(r.Values.Rate > 0, descRateRefusals, prometheus.CounterValue, r.rateRefusals.Load())
	}
}
