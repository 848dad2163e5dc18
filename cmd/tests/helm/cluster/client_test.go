//go:build linux

package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/tests/kubenodes"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const password = "a: b"

func (r *release) tlsConfig(name string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(tc.Value(os.ReadFile(r.dir + "/ca.crt"))(r.t))
	return &tls.Config{ServerName: "braid", RootCAs: roots, Certificates: []tls.Certificate{tc.Value(tls.LoadX509KeyPair(r.dir+"/"+name+".crt", r.dir+"/"+name+".key"))(r.t)}}
}

// dial connects to the Service, with TLS as root. Calls wait until it has endpoints.
func (r *release) dial() *grpc.ClientConn {
	creds := insecure.NewCredentials()
	if r.secure {
		creds = credentials.NewTLS(r.tlsConfig("root"))
	}
	address := r.kubectl("get", "service", "braid", "-ojsonpath={.spec.clusterIP}:{.spec.ports[0].port}")
	conn := tc.Value(grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(kube.Dial), grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true))))(r.t)
	r.t.Cleanup(func() { tc.Must(r.t, conn.Close()) })
	return conn
}

// ctx bounds a call.
func (r *release) ctx() context.Context {
	ctx, cancel := context.WithTimeout(r.t.Context(), kubenodes.Patience)
	r.t.Cleanup(cancel)
	return ctx
}

func (r *release) enableAuth() {
	r.t.Helper()
	auth := pb.NewAuthClient(r.dial())
	_, err := auth.UserAdd(r.ctx(), &pb.AuthUserAddRequest{Name: "root", Password: password})
	tc.Must(r.t, err)
	_, err = auth.UserGrantRole(r.ctx(), &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	tc.Must(r.t, err)
	_, err = auth.AuthEnable(r.ctx(), &pb.AuthEnableRequest{})
	tc.Must(r.t, err)
}

func (r *release) put(key string) (revision int64) {
	r.t.Helper()
	resp, err := pb.NewKVClient(r.dial()).Put(r.ctx(), &pb.PutRequest{Key: []byte(key)})
	tc.Must(r.t, err)
	return resp.Header.Revision
}

func (r *release) checkKeys(keys ...string) {
	r.t.Helper()
	resp, err := pb.NewKVClient(r.dial()).Range(r.ctx(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	tc.Must(r.t, err)
	stored := map[string]bool{}
	for _, kv := range resp.Kvs {
		stored[string(kv.Key)] = true
	}
	for _, key := range keys {
		if !stored[key] {
			r.t.Errorf("acknowledged key %s is lost", key)
		}
	}
}

// startWriter puts keys through the Service. The function that it returns stops it, and checks that every
// acknowledged key exists.
func (r *release) startWriter() (verify func()) {
	var acknowledged []string
	var failures []error
	kv := pb.NewKVClient(r.dial())
	ctx, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	r.t.Cleanup(wg.Wait)
	wg.Go(func() {
		for n := 0; proc.Wait(ctx, 500*time.Millisecond) == nil; n++ {
			key := fmt.Sprintf("k%d/%d", n%10, n)
			call, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			if _, err := kv.Put(call, &pb.PutRequest{Key: []byte(key)}); err != nil {
				failures = append(failures, fmt.Errorf("%s: %w", time.Now().UTC().Format(time.TimeOnly), err))
			} else {
				acknowledged = append(acknowledged, key)
			}
			cancel()
		}
	})
	return func() {
		cancel()
		wg.Wait()
		r.t.Logf("%d writes were acknowledged, and %d failed: %v", len(acknowledged), len(failures), failures)
		if len(acknowledged) == 0 {
			r.t.Error("no write succeeded")
		}
		r.checkKeys(acknowledged...)
	}
}
