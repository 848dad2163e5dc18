package discovery

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"braid/cmd/internal/base/config"
)

// mockDNS answers all lookups in memory. Each service has the given ports on peer.test, which is 127.0.0.1.
// Port 0 stands for a name without an address.
func mockDNS(t *testing.T, services map[string][]uint16) {
	peer := dnsmessage.MustNewName("peer.test.")
	respond := func(conn net.Conn) {
		defer conn.Close()
		var size uint16
		var m dnsmessage.Message
		if binary.Read(conn, binary.BigEndian, &size) != nil {
			return
		}
		if query, err := io.ReadAll(io.LimitReader(conn, int64(size))); err != nil || m.Unpack(query) != nil {
			return
		}
		q := m.Questions[0]
		header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
		m.Response, m.Authoritative = true, true
		for _, port := range services[q.Name.String()] {
			target := peer
			if port == 0 {
				target = dnsmessage.MustNewName("unpublished.test.")
			}
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.SRVResource{Target: target, Port: port}})
		}
		if q.Type == dnsmessage.TypeA && q.Name.String() == peer.String() {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}})
		}
		response, err := m.Pack()
		if err != nil {
			t.Error(err)
		}
		conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
	}
	system := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = system })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go respond(server)
		return client, nil
	}}
}

func TestDNS(t *testing.T) {
	mockDNS(t, map[string][]uint16{
		"_etcd-server._tcp.braid.test.":       {1, 2},
		"_etcd-server-ssl._tcp.braid.test.":   {3},
		"_etcd-server-other._tcp.braid.test.": {4},
		"_etcd-server-early._tcp.braid.test.": {5, 0},
	})
	for _, tc := range []struct{ url, suffix, state, cluster, serverName, err string }{
		{url: "http://peer.test:1", cluster: "0=http://peer.test:1,peer.test:2=http://peer.test:2,peer.test:3=https://peer.test:3", serverName: "braid.test"},
		{url: "http://127.0.0.1:4", suffix: "other", cluster: "0=http://peer.test:4"},
		{url: "http://127.0.0.1:4", err: "cannot find local etcd member"},
		{url: "http://127.0.0.1:3", err: "scheme mismatch"},
		{url: "http://127.0.0.1:1", suffix: "absent", err: "no such host"},
		{url: "http://127.0.0.1:5", suffix: "early", err: "unpublished.test"},
		{url: "http://127.0.0.1:5", suffix: "early", state: "existing", cluster: "0=http://peer.test:5"},
	} {
		p, err := config.Parse([]string{"--name=0", "--discovery-srv=braid.test", "--discovery-srv-name", tc.suffix, "--initial-advertise-peer-urls", tc.url,
			"--initial-cluster-state", cmp.Or(tc.state, "new")}, nil)
		if err != nil {
			t.Fatal(err)
		}
		switch got, err := Resolve(t.Context(), p.Config); {
		case err != nil:
			if tc.err == "" || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%+v: %v", tc, err)
			}
		case got.InitialCluster.String() != tc.cluster || got.PeerTLS.ServerName != tc.serverName:
			t.Errorf("%+v: got %s, server name %q", tc, got.InitialCluster, got.PeerTLS.ServerName)
		}
	}
}
