package continuous

import (
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/spool"
)

func TestAlertsSelectExportedSeries(t *testing.T) {
	rules, err := os.ReadFile("../../../../docs/operations/prometheus-alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	if err := newMetrics(newSpool(spool.Options{})).register(registry, func() *repository.Catalog { return &repository.Catalog{} }); err != nil {
		t.Fatal(err)
	}
	page := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
	selectors := regexp.MustCompile(`braid_backup_\w+(\{[^}]*\})?`).FindAllString(string(rules), -1)
	if len(selectors) == 0 {
		t.Fatal("no selectors found")
	}
	for _, selector := range selectors {
		if !strings.Contains(page.Body.String(), "\n"+selector+" ") {
			t.Errorf("no series for %s", selector)
		}
	}
}
