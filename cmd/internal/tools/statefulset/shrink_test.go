package statefulset

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
)

func TestShrinkWithoutACluster(t *testing.T) {
	for before, passes := range map[string]bool{"1": true, "3": true, "4": false, "": true} {
		file := filepath.Join(t.TempDir(), "replicas")
		if before != "" {
			if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		down := func(context.Context, string) (context.Context, *grpc.ClientConn, error) {
			cancel() // ends the retries
			return nil, nil, errors.New("no such host")
		}
		if err := Shrink(ctx, down, peerOf(0), 3, file, 0, zap.NewNop()); passes && err != nil || !passes && !errors.Is(err, context.Canceled) {
			t.Errorf("from %q pods to 3: %v", before, err)
		}
	}
}

func TestShrinkRefusesUnreadyPods(t *testing.T) {
	defer func(was time.Duration) { restartPatience = was }(restartPatience)
	var unready string
	var dialFailures atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" || strings.HasPrefix(r.Host, unready+".") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	defer func(was *http.Transport) { direct = was }(direct)
	direct = &http.Transport{DisableKeepAlives: true, DialContext: func(_ context.Context, network, _ string) (net.Conn, error) {
		if dialFailures.Add(-1) >= 0 {
			return nil, errors.New("no such host")
		}
		return net.Dial(network, server.Listener.Addr().String())
	}}
	for _, c := range []struct {
		before   string
		replicas int
		unready  string
		refused  bool
	}{
		{"3", 3, "none", false},
		{"3", 3, "once", false},
		{"3", 3, "my-braid-0", true},
		{"3", 3, "my-braid-1", true},
		{"3", 3, "my-braid-2", false}, // restarts first, as in the rollback of a failed upgrade
		{"3", 5, "my-braid-1", true},
		{"3", 5, "my-braid-3", false}, // does not exist yet
		{"5", 3, "my-braid-1", true},
		{"5", 3, "my-braid-3", false}, // leaves
		{"1", 1, "my-braid-0", false},
	} {
		file := filepath.Join(t.TempDir(), "replicas")
		if err := os.WriteFile(file, []byte(c.before), 0o600); err != nil {
			t.Fatal(err)
		}
		unready, restartPatience = c.unready, 0
		if unready == "once" {
			dialFailures.Store(1)
			restartPatience = time.Minute
		}
		ctx, cancel := context.WithCancel(t.Context())
		down := func(context.Context, string) (context.Context, *grpc.ClientConn, error) {
			cancel()
			return nil, nil, errors.New("no such host")
		}
		err := Shrink(ctx, down, peerOf(0), c.replicas, file, 2381, zap.NewNop())
		wentOn := ctx.Err() != nil
		if cancel(); wentOn == c.refused || c.refused && !strings.Contains(err.Error(), c.unready+" is not ready") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
