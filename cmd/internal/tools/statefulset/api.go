package statefulset

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const apiTimeout = 30 * time.Second

var (
	errNotFound = errors.New("not found")
	// errForbidden is a refusal that no repetition helps against.
	errForbidden = errors.New("the service account lacks a permission")
)

// API is a client of the Kubernetes API server.
type API struct {
	host, tokenFile string
	transport       *http.Transport
}

// NewAPI returns a client of the server at host. accountDir holds a service account's token and ca.crt.
func NewAPI(host, accountDir string) (*API, error) {
	ca, err := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("ca.crt in %s holds no certificate", accountDir)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &API{host: host, tokenFile: filepath.Join(accountDir, "token"), transport: transport}, nil
}

// call gets the object at a path, after applying a JSON patch to it unless that is nil.
func call[Object any](ctx context.Context, a *API, path string, patch []byte) (*Object, error) {
	token, err := os.ReadFile(a.tokenFile) // the kubelet renews it
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	method := http.MethodGet
	if patch != nil {
		method = http.MethodPatch
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+a.host+path, bytes.NewReader(patch))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/json-patch+json")
	resp, err := a.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusNotFound:
		return nil, errNotFound
	case resp.StatusCode == http.StatusForbidden:
		return nil, fmt.Errorf("%w: %s", errForbidden, body)
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s: %s", resp.Status, body)
	}
	object := new(Object)
	return object, json.Unmarshal(body, object)
}

// NodeLabel reads a label of a Kubernetes node.
func (a *API) NodeLabel(ctx context.Context, node, label string) (string, error) {
	object, err := call[struct {
		Metadata struct{ Labels map[string]string }
	}](ctx, a, "/api/v1/nodes/"+url.PathEscape(node), nil)
	if err != nil {
		return "", fmt.Errorf("failed to get node %q: %w", node, err)
	}
	if object.Metadata.Labels[label] == "" {
		return "", fmt.Errorf("node %q has no label %q", node, label)
	}
	return object.Metadata.Labels[label], nil
}
