//go:build linux

package testcluster

import (
	"context"
	"fmt"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/scrape"
)

// LastChoice returns the cause for which a node without TLS is a last choice for a limited time, or "".
func LastChoice(ctx context.Context, n *proc.Node) (cause string, err error) {
	text, err := Fetch(ctx, nil, n.ClientURL()+"/metrics")
	if err != nil {
		return "", err
	}
	page, err := scrape.Parse(text)
	if err != nil {
		return "", err
	}
	causes := page.Named("braid_probation_remaining_seconds")
	if len(causes) == 0 {
		return "", fmt.Errorf("%s does not report its standing", n.Name)
	}
	for _, sample := range causes {
		if sample.Value > 0 {
			return string(sample.Metric["cause"]), nil
		}
	}
	return "", nil
}
