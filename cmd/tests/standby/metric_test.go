package standby

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"braid/cmd/tests/proc"
)

// metric returns the value of a metric without labels.
func metric(ctx context.Context, n *proc.Node, name string) (float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.ClientURL()+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(body)) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", n.Name, name)
}
