package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func TestOnlyAVerifiedServerRejects(t *testing.T) {
	trusted, stranger := newIdentity(t, "trusted", 1), newIdentity(t, "stranger", 2)
	cas := x509.NewCertPool()
	cas.AppendCertsFromPEM(trusted.certPEM)
	presents := func(c *tls.Certificate) func(*tls.Config, *tls.Config) {
		return func(client, _ *tls.Config) {
			client.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c, nil }
		}
	}
	for name, test := range map[string]struct {
		change   func(client, server *tls.Config)
		code     codes.Code
		rejected bool
	}{
		"trusted client": {presents(&trusted.Certificate), codes.OK, false},
		"unknown client": {presents(&stranger.Certificate), codes.Unavailable, true},
		"no certificate": {presents(&tls.Certificate{}), codes.Unavailable, true},
		"unknown server": {func(_, server *tls.Config) { server.Certificates[0] = stranger.Certificate }, codes.Unavailable, false},
		"early alert":    {func(_, server *tls.Config) { server.Certificates = nil }, codes.Unavailable, false},
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			t.Run(name+" "+tls.VersionName(version), func(t *testing.T) {
				client := &tls.Config{RootCAs: cas}
				config := &tls.Config{Certificates: []tls.Certificate{trusted.Certificate}, ClientCAs: cas, ClientAuth: tls.RequireAndVerifyClientCert, MaxVersion: version}
				test.change(client, config)
				listener, err := net.Listen("tcp", "127.0.0.1:0")
				must(t, err)
				server := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
				grpc_health_v1.RegisterHealthServer(server, health.NewServer())
				go server.Serve(listener)
				defer server.Stop()
				for range 20 { // the alert races with the client's first write
					conn, err := grpc.NewClient("passthrough:///"+listener.Addr().String(), grpc.WithTransportCredentials(CredentialsWithRejections(client, "", nil)))
					must(t, err)
					_, err = grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
					must(t, conn.Close())
					if _, rejected := errors.AsType[*RejectedError](err); rejected != test.rejected || status.Code(err) != test.code {
						t.Fatalf("rejected is %t: %v", rejected, err)
					}
				}
			})
		}
	}
}
