package statefulset

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

// NodeLabel reads a label of a Kubernetes node from the API server at host. accountDir holds a service account's
// token and ca.crt.
func NodeLabel(ctx context.Context, host, accountDir, node, label string) (string, error) {
	token, err := os.ReadFile(filepath.Join(accountDir, "token"))
	if err != nil {
		return "", err
	}
	ca, err := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	if err != nil {
		return "", err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return "", fmt.Errorf("ca.crt in %s holds no certificate", accountDir)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+host+"/api/v1/nodes/"+url.PathEscape(node), nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", fmt.Errorf("failed to get node %q: %w", node, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("failed to get node %q: %s", node, resp.Status)
	}
	var object struct {
		Metadata struct{ Labels map[string]string }
	}
	if err := json.NewDecoder(resp.Body).Decode(&object); err != nil {
		return "", fmt.Errorf("failed to read node %q: %w", node, err)
	}
	if object.Metadata.Labels[label] == "" {
		return "", fmt.Errorf("node %q has no label %q", node, label)
	}
	return object.Metadata.Labels[label], nil
}
