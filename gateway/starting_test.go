package gateway_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"braid/gateway"
)

func TestStartingServesOnlyStatusPage(t *testing.T) {
	var usersKnown atomic.Bool
	starting := func(c *gateway.Config) {
		c.StatusPage = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
		c.Starting = func() error {
			if !usersKnown.Load() {
				return errors.New("users unknown")
			}
			return nil
		}
	}
	f := start(t, starting)
	f.conn.Connect()
	start(t, starting).conn.Connect() // this one must stop with a client waiting
	expect := func(path string, timeout time.Duration, want int) {
		t.Helper()
		client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
		got := 0
		resp, err := client.Get("http://" + f.addr + path)
		if err == nil {
			got = resp.StatusCode
			resp.Body.Close()
		}
		if got != want {
			t.Errorf("%s: got status %d (%v), want %d", path, got, err, want)
		}
	}
	expect("/status/", time.Minute, http.StatusServiceUnavailable)
	usersKnown.Store(true)
	expect("/status", time.Minute, http.StatusOK)
	expect("/version", 100*time.Millisecond, 0)
	if f.conn.GetState() == connectivity.Ready {
		t.Error("a balancer would pick the starting node")
	}

	f.server.Open()
	usersKnown.Store(false)
	expect("/status/", time.Minute, http.StatusOK)
	expect("/version", time.Minute, http.StatusOK)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := pb.NewKVClient(f.conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}, grpc.WaitForReady(true)); err != nil {
		t.Error(err)
	}
}
