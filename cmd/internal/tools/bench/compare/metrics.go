package compare

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

const (
	groupsMetric  = "braid_raftstore_groups"
	leadersMetric = "braid_region_leaders"
	removedMetric = "etcd_debugging_mvcc_db_compaction_keys_total"
	syncsMetric   = "etcd_disk_wal_fsync_duration_seconds_count"
)

// totals sums each of the named metrics over the nodes.
func (s *servers) totals(ctx context.Context, names ...string) (map[string]float64, error) {
	totals := map[string]float64{}
	for _, n := range s.state.Nodes {
		sums, err := scrape(ctx, n.Client+"/metrics", names...)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			v, ok := sums[name]
			if !ok {
				return nil, fmt.Errorf("%s lacks the metric %s", n.Name, name)
			}
			totals[name] += v
		}
	}
	return totals, nil
}

func (s *servers) metricByNode(ctx context.Context, name string) (each []float64, err error) {
	for _, n := range s.state.Nodes {
		sums, err := s.subset(n).totals(ctx, name)
		if err != nil {
			return nil, err
		}
		each = append(each, sums[name])
	}
	return each, nil
}

// scrape reads those of the named metrics that a node has.
func scrape(ctx context.Context, url string, names ...string) (map[string]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "identity") // compression would take the node's CPU
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return sumMetrics(resp.Body, names)
}

// sumMetrics reads Prometheus' text format. A name with a label, as in NAME{kind="x"}, selects that series.
func sumMetrics(r io.Reader, names []string) (map[string]float64, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(r)
	if err != nil {
		return nil, fmt.Errorf("failed to parse metrics: %w", err)
	}
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
	sums := map[string]float64{}
	for _, s := range samples {
		family, series := string(s.Metric[model.MetricNameLabel]), s.Metric.String()
		for _, name := range names {
			if name == family || name == series {
				sums[name] += float64(s.Value)
			}
		}
	}
	return sums, err
}
