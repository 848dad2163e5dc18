package embed

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/internal/tools/freeport"
)

func clusterConfigs(t *testing.T, size int) (configs []*Config) {
	port, err := freeport.Range(2 * size)
	if err != nil {
		t.Fatal(err)
	}
	var members []string
	for i := range size {
		client := []url.URL{{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", port+2*i)}}
		peer := []url.URL{{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", port+2*i+1)}}
		c := &Config{
			Name: fmt.Sprint("m", i), Dir: t.TempDir(), Logger: zap.NewNop(),
			ListenClientUrls: client, AdvertiseClientUrls: client, ListenPeerUrls: peer, AdvertisePeerUrls: peer,
		}
		configs, members = append(configs, c), append(members, c.Name+"="+peer[0].String())
	}
	for _, c := range configs {
		c.InitialCluster = strings.Join(members, ",")
	}
	return configs
}

func mustStart(t *testing.T, c *Config) *Server {
	t.Helper()
	s, err := Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func connect(t *testing.T, s *Server, c *Config) *clientv3.Client {
	t.Helper()
	select {
	case <-s.ReadyNotify():
	case err := <-s.Err():
		t.Fatal(err)
	}
	client, err := clientv3.NewFromURL(c.AdvertiseClientUrls[0].String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestClusterInOneProcess(t *testing.T) {
	configs := clusterConfigs(t, 2)
	alone := mustStart(t, configs[0])
	if err := errors.Join(alone.Close(), <-alone.Err()); err != nil {
		t.Fatal("closing before a quorum:", err)
	}
	select {
	case <-alone.ReadyNotify():
		t.Fatal("ready without a quorum")
	default:
	}

	first, second := mustStart(t, configs[0]), mustStart(t, configs[1])
	writer, reader := connect(t, first, configs[0]), connect(t, second, configs[1])
	if _, err := writer.Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	if resp, err := reader.Get(t.Context(), "k"); err != nil || resp.Count != 1 {
		t.Fatalf("get: %v, %v", resp, err)
	}
}

func TestStartErrors(t *testing.T) {
	c := clusterConfigs(t, 1)[0]
	mustStart(t, c)
	if _, err := Start(c); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("ports in use: %v", err)
	}
	for flag, want := range map[string]string{"--nmae=x": "nmae", "--help": "embedded", "--region-replicas=4": "region-replicas"} {
		c.Flags = []string{flag}
		if _, err := Start(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error about %q", flag, err, want)
		}
	}
}
