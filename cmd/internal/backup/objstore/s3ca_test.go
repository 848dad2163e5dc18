package objstore

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

func TestS3ReloadsCABundle(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	other, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{"127.0.0.1:1"}, 1)
	if err != nil {
		t.Fatal(err)
	}
	rt, err := newTransport(S3Options{CAFile: other.CertFile, RetryTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Transport: rt}
	if _, err := client.Head(server.URL); err == nil {
		t.Fatal("a server of another CA was trusted")
	}
	if err := os.WriteFile(other.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Head(server.URL); err != nil {
		t.Error(err)
	}
}
