//go:build linux

package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/tests/kubenodes"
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

// startLoad writes through the Service, to each of TestLifecycle's regions. The function that it returns stops the
// load and verifies it. Writes may fail meanwhile.
func (r *release) startLoad() (verify func()) {
	r.t.Helper()
	client := clientv3.NewCtxClient(r.t.Context())
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(r.dial()), client)
	l := tc.NewLoad(r.t, kubenodes.Bounds)
	l.Base = tc.Value(client.Get(r.ctx(), "k"))(r.t).Header.Revision
	for _, prefix := range []string{"k0/", "k3/", "k6/"} {
		l.Start(&tc.Writer{Client: client, Prefixes: []string{prefix}, Interval: 1500 * time.Millisecond, Timeout: 10 * time.Second})
	}
	l.AwaitWrites("at the start", 1, l.Writers)
	return func() {
		r.t.Helper()
		l.Stop()
		for _, f := range l.Failures() {
			r.t.Logf("the write that began at %s failed: %v", f.Began.UTC().Format(time.TimeOnly), f)
		}
		stored := tc.Value(pb.NewKVClient(r.dial()).Range(r.ctx(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}))(r.t)
		l.Verify(client, stored.Kvs, nil)
	}
}
