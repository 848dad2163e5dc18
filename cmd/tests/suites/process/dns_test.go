package process

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// nameServer resolves v4.test to 127.0.0.1, and v6.test to ::1.
type nameServer struct {
	net.PacketConn
	silent atomic.Bool
}

var nameServers atomic.Int32

// useNameServer gives each node a mount namespace whose resolv.conf names only a new server on loopback.
func useNameServer(c *tc.Cluster) *nameServer {
	// resolv.conf cannot name a port, so each server has an address of its own.
	ip := netip.AddrFrom4([4]byte{127, byte(nameServers.Add(1)), byte(os.Getpid() >> 8), byte(os.Getpid())}).String()
	conf := c.WriteFile("resolv.conf", []byte("nameserver "+ip+"\n"))
	wrap := []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, conf}
	if out, err := exec.Command(wrap[0], append(wrap[1:], "true")...).CombinedOutput(); err != nil {
		c.T.Skipf("mounting a resolv.conf: %v: %s", err, out)
	}
	for _, n := range c.Nodes {
		n.Wrap = wrap
	}
	s := &nameServer{PacketConn: tc.Value(net.ListenPacket("udp", ip+":53"))(c.T)}
	var serving sync.WaitGroup
	serving.Go(func() { s.serve(c.T) })
	c.T.Cleanup(func() {
		s.Close()
		serving.Wait()
	})
	return s
}

func (s *nameServer) serve(t *testing.T) {
	query := make([]byte, 1500)
	for {
		n, from, err := s.ReadFrom(query)
		if err != nil {
			return
		}
		if response, err := dnsResponse(query[:n]); err != nil {
			t.Error(err)
		} else if !s.silent.Load() {
			_, _ = s.WriteTo(response, from) // fails only once the server is closed
		}
	}
}

func dnsResponse(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}
	m.Response, m.Authoritative = true, true
	q := m.Questions[0]
	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
	switch name := strings.ToLower(q.Name.String()); {
	case name == "v4.test." && q.Type == dnsmessage.TypeA:
		m.Answers = []dnsmessage.Resource{{Header: header, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}}}
	case name == "v6.test." && q.Type == dnsmessage.TypeAAAA:
		m.Answers = []dnsmessage.Resource{{Header: header, Body: &dnsmessage.AAAAResource{AAAA: netip.IPv6Loopback().As16()}}}
	}
	return m.Pack()
}

// peerHosts are the spellings of a member's host in three flags.
type peerHosts struct{ listed, advertised, bound string }

func setPeerHosts(c *tc.Cluster, scheme string, hosts ...peerHosts) {
	var members []string
	for i, n := range c.Nodes {
		url := func(host string) string { return scheme + "://" + strings.Replace(n.Peer, "127.0.0.1", host, 1) }
		members = append(members, n.Name+"="+url(hosts[i].listed))
		n.Args = append(n.Args, "--initial-advertise-peer-urls="+url(hosts[i].advertised))
		n.Args = append(n.Args, "--listen-peer-urls="+url(hosts[i].bound))
	}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(members, ",")
	}
}

func putThrough(c *tc.Cluster, n *proc.Node) {
	c.T.Helper()
	bounds.WithTimeout(time.Minute).Eventually(c.T, "a put through "+n.Name, func(ctx context.Context) error {
		return tc.ErrOf(c.Client(n).Put(ctx, "key", n.Name))
	})
}

// Both members use the same form, so that no tunnel can hide one that does not work.
func TestPeerURLForms(t *testing.T) {
	for name, hosts := range map[string]peerHosts{
		"name with only an IPv6 address": {"v6.test", "[::1]", "[::1]"},
		"two spellings":                  {"[0:0:0:0:0:0:0:1]", "[::1]", "[::1]"},
		"mapped address":                 {"[::ffff:127.0.0.1]", "127.0.0.1", "127.0.0.1"},
		"zone":                           {"[::1%25lo]", "[::1%25lo]", "[::1]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			probe, err := net.Listen("tcp", hosts.bound+":0")
			if err != nil {
				t.Skipf("no IPv6 loopback: %v", err)
			}
			tc.Must(t, probe.Close())
			c := tc.New(t, bounds, tc.Braid(t), 2)
			useNameServer(c)
			setPeerHosts(c, "http", hosts, hosts)
			c.StartAll()
			putThrough(c, c.Nodes[0])
			c.KillNodes(c.Nodes[1])
			c.StartNodes(c.Nodes[1])
			putThrough(c, c.Nodes[1])
		})
	}
}

// certifyPeers gives the members a certificate with only a name, so that the accepting side needs DNS too.
func certifyPeers(c *tc.Cluster, name string) {
	private := tc.Value(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(c.T)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), DNSNames: []string{name}, IsCA: true, BasicConstraintsValid: true}
	write := func(file, kind string, der []byte) string {
		return c.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	cert := write("peer.crt", "CERTIFICATE", tc.Value(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))(c.T))
	key := write("peer.key", "EC PRIVATE KEY", tc.Value(x509.MarshalECPrivateKey(private))(c.T))
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--peer-cert-file="+cert, "--peer-key-file="+key, "--peer-trusted-ca-file="+cert, "--peer-client-cert-auth")
	}
}

func memberID(c *tc.Cluster, n *proc.Node) uint64 {
	return tc.Value(c.MemberStatus(bounds.Context(c.T), n))(c.T).Header.MemberId
}

func peerLabels(c *tc.Cluster, local, remote *proc.Node) string {
	return fmt.Sprintf(`{Local="%x",Remote="%x"}`, memberID(c, local), memberID(c, remote))
}

func TestPauseWhileDNSIsDown(t *testing.T) {
	pause := 3 * time.Second // etcd keeps its connections for 5 s, and cannot open new ones
	if isBraid(t) {
		pause *= 2 // so that none is left, also on a busy machine
	}
	for _, outage := range []string{"refused", "silent"} {
		t.Run(outage, func(t *testing.T) {
			t.Parallel()
			c := tc.New(t, bounds, tc.Braid(t), 3)
			dns := useNameServer(c)
			named := peerHosts{"v4.test", "v4.test", "127.0.0.1"}
			setPeerHosts(c, "https", named, named, named)
			certifyPeers(c, "v4.test")
			c.StartAll()
			for _, n := range c.Nodes {
				putThrough(c, n)
			}
			active := "etcd_network_active_peers" + peerLabels(c, c.Nodes[0], c.Nodes[2])
			dns.silent.Store(true)
			if outage == "refused" {
				tc.Must(t, dns.Close())
			}
			tc.Must(t, c.Nodes[2].Pause())
			time.Sleep(pause)
			tc.Must(t, c.Nodes[2].Resume())
			// A put alone might pass over the paused member's own connections, before it closes them.
			bounds.WithTimeout(time.Minute).Eventually(t, "the member is reached again", func(ctx context.Context) error {
				return tc.CheckMetric(ctx, c.Nodes[0].ClientURL(), active, func(v float64) bool { return v == 1 })
			})
			putThrough(c, c.Nodes[2])
		})
	}
}
