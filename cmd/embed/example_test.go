package embed_test

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/embed"
)

// This node listens on Unix sockets, so it needs no free port.
func Example() {
	dir, err := os.MkdirTemp("", "braid")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	cfg := embed.NewConfig()
	cfg.Dir = filepath.Join(dir, "data")
	cfg.ListenClientUrls = []url.URL{{Scheme: "unix", Path: filepath.Join(dir, "client")}}
	cfg.ListenPeerUrls = []url.URL{{Scheme: "unix", Path: filepath.Join(dir, "peer")}}
	cfg.AdvertiseClientUrls, cfg.AdvertisePeerUrls = cfg.ListenClientUrls, cfg.ListenPeerUrls
	cfg.Logger = zap.NewNop()

	server, err := embed.Start(cfg)
	if err != nil {
		log.Fatal(err)
	}
	select {
	case <-server.ReadyNotify():
	case err := <-server.Err():
		log.Fatal(err)
	}

	client, err := clientv3.NewFromURL(cfg.AdvertiseClientUrls[0].String())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	resp, err := client.Put(context.Background(), "greeting", "hello")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("revision", resp.Header.Revision)

	if err := server.Close(); err != nil {
		log.Fatal(err)
	}
	// Output: revision 2
}
