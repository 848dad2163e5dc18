package statefulset

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

const emptyPath = "/statefulset/empty"

// direct reaches pods, whatever HTTP_PROXY says.
var direct = &http.Transport{DisableKeepAlives: true}

// waitingHandler serves the metrics port until the node takes it over. The pod is alive and not ready.
type waitingHandler struct {
	host string
	// empty is set while the pod has no data and has seen no cluster.
	empty atomic.Bool
}

func (h *waitingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/livez":
		fmt.Fprintln(w, "ok")
	case r.URL.Path == emptyPath && h.empty.Load():
		fmt.Fprint(w, h.host)
	default:
		http.Error(w, "the node has not started; see the pod's log", http.StatusServiceUnavailable)
	}
}

// checkEmpty returns an error unless the pod at a metrics URL says that it has no data.
func checkEmpty(ctx context.Context, pod Address) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	resp, err := get(ctx, pod, emptyPath)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return checkEmptyResponse(pod, resp)
}

func get(ctx context.Context, pod Address, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, pod.String()+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := direct.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%s does not respond: %w", pod.Pod(), err)
	}
	return resp, nil
}

func checkEmptyResponse(pod Address, resp *http.Response) error {
	host, err := io.ReadAll(io.LimitReader(resp.Body, 256))
	// The host shows that a stale DNS record did not lead to another pod, which may have this name in another namespace.
	if err == nil && (resp.StatusCode != http.StatusOK || string(host) != pod.Host()) {
		err = fmt.Errorf("%s does not report an empty volume", pod.Pod())
	}
	return err
}
