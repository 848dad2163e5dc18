package gateway

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/watchsvc"
)

// watchSendSampling is how many of a stream's responses with events share one measurement. One write can cause
// thousands of responses.
const watchSendSampling = 16

// watchSendMetrics time the send loops of watch streams.
type watchSendMetrics struct{ response, perEvent, control, progress prometheus.Histogram }

func newWatchSendMetrics() watchSendMetrics {
	const prefix = "etcd_debugging_server_watch_send_loop_"
	return watchSendMetrics{
		response: newHistogram(prefix+"watch_stream_duration_seconds", "Time to send a response with events, sampled.", .001, 14),
		perEvent: newHistogram(prefix+"watch_stream_duration_per_event_seconds", "Time to send a response, divided by its events, sampled.", .001, 14),
		control:  newHistogram(prefix+"control_stream_duration_seconds", "Time to send a response without events.", .001, 14),
		progress: newHistogram(prefix+"progress_duration_seconds", "Time to queue a stream's periodic progress notifications.", .001, 14),
	}
}

func (m *watchSendMetrics) observe(began time.Time, events int) {
	took := time.Since(began).Seconds()
	if events == 0 {
		m.control.Observe(took)
		return
	}
	m.response.Observe(took)
	m.perEvent.Observe(took / float64(events))
}

// watchCollector shows the hub's counts of the moment of the scrape under etcd's names.
type watchCollector struct{ hub *watchsvc.Hub }

var (
	descStreams  = desc("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.")
	descWatchers = desc("etcd_debugging_mvcc_watcher_total", "Total number of watchers.")
	descSlow     = desc("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.")
	descPending  = desc("etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.")
	descEvents   = desc("etcd_debugging_mvcc_events_total", "Total number of events sent by this member.")
)

func (c *watchCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descStreams, descWatchers, descSlow, descPending, descEvents} {
		ch <- d
	}
}

func (c *watchCollector) Collect(ch chan<- prometheus.Metric) {
	st := c.hub.Stats()
	for _, g := range []struct {
		desc  *prometheus.Desc
		value int64
	}{{descStreams, st.Streams}, {descWatchers, st.Watchers}, {descSlow, st.Behind}, {descPending, st.PendingEvents}} {
		ch <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(g.value))
	}
	ch <- prometheus.MustNewConstMetric(descEvents, prometheus.CounterValue, float64(st.Events))
}
