package node

import (
	"crypto/tls"
	"io"
	"net"
	"net/url"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"braid/cmd/internal/base/config"
)

// etcd limits a client's pings only where gRPC's own server has the connection.
func TestPingsAreLimitedAsInEtcd(t *testing.T) {
	secure := func(c *config.Config) {
		c.ClientAutoTLS = true
		c.ListenClientURLs = append(c.ListenClientURLs, url.URL{Scheme: "https", Host: c.ListenClientURLs[0].Host})
	}
	httpPort := func(c *config.Config) { c.ListenClientHTTPURLs = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}} }
	for name, c := range map[string]struct {
		options      []func(*config.Config)
		tls, limited bool
	}{
		"plain":                {limited: true},
		"TLS":                  {options: []func(*config.Config){secure}, tls: true},
		"TLS and an HTTP port": {options: []func(*config.Config){secure, httpPort}, tls: true, limited: true},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := newCluster(t, 1, c.options...)
			cluster.start(cluster.nodes...)
			conn := mustDo[net.Conn](t)(net.Dial("tcp", cluster.nodes[0].cfg.ListenClientURLs[0].Host))
			defer conn.Close()
			cluster.noError(conn.SetDeadline(time.Now().Add(patience)))
			if c.tls {
				conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
			}
			cluster.noError(second(io.WriteString(conn, http2.ClientPreface)))
			framer := http2.NewFramer(conn, conn)
			cluster.noError(framer.WriteSettings())
			if limited := pingsRefused(t, framer); limited != c.limited {
				t.Errorf("pings were refused: %t", limited)
			}
		})
	}
}

// pingsRefused sends more pings in a row than gRPC's policy forgives.
func pingsRefused(t *testing.T, framer *http2.Framer) bool {
	for range 10 {
		writeErr := framer.WritePing(false, [8]byte{}) // fails if the refusal is on its way
		for acknowledged := false; !acknowledged; {
			frame, err := framer.ReadFrame()
			if err != nil {
				t.Fatal(writeErr, err)
			}
			if refusal, ok := frame.(*http2.GoAwayFrame); ok {
				return refusal.ErrCode == http2.ErrCodeEnhanceYourCalm
			}
			ping, ok := frame.(*http2.PingFrame)
			acknowledged = ok && ping.IsAck()
		}
	}
	return false
}
