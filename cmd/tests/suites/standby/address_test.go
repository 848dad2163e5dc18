package standby

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// checkSourceIsUnreachable restarts the standby, which then serves nothing before it has polled the source.
func (s *standby) checkSourceIsUnreachable(problem string) {
	s.T.Helper()
	s.crash(s.Nodes...)
	s.get("a")
	s.promote("--force", "--dry-run").Succeeds("did not respond: .*" + problem)
}

// awaitPage waits for a status and a text on every running member.
func (s *standby) awaitPage(path string, status int, text string) {
	s.T.Helper()
	for _, n := range s.Running() {
		bounds.Eventually(s.T, path+" of "+n.Name, func(ctx context.Context) error {
			code, body, err := getPage(ctx, n.ClientURL()+path)
			if err == nil && (code != status || !strings.Contains(body, text)) {
				err = fmt.Errorf("status %d: %s", code, body)
			}
			return err
		})
	}
}

func getPage(ctx context.Context, url string) (status int, body string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

func startSecureSource(t *testing.T) *cluster {
	source := newCluster(t, "source", etcd, 1)
	source.RequireTLS("nobody")
	source.StartAll()
	source.put("a", "")
	return source
}

// TestUnverifiedSource loses the source, whose address then presents another certificate.
func TestUnverifiedSource(t *testing.T) {
	inShort(t)
	source, other := startSecureSource(t), startSecureSource(t)
	link := startProxy(t, source.Nodes[0])
	s := startStandby(source, 1, append(source.CertFlags("--standby-"), "--standby-of=https://"+link.addr)...)
	s.catchUp()
	source.KillNodes(source.Nodes...)
	link.switchTo(other.Nodes[0])
	s.checkSourceIsUnreachable("certificate")
	link.switchTo(nil)
	s.checkSourceIsUnreachable("")
	s.promote("--force").Succeeds()
	s.put("a", "promoted")
}

// TestDenialByAnotherCluster loses the source, whose address then leads to a cluster with other users.
func TestDenialByAnotherCluster(t *testing.T) {
	forSources(t, []program{etcd, braid}, func(t *testing.T, p program) {
		source, other := startSource(t, etcd, 1), startSource(t, p, 1)
		source.put("a", "")
		other.enableAuth()
		link := startProxy(t, source.Nodes[0])
		s := startStandby(source, 1, "--standby-of="+link.url(), "--standby-user=")
		s.catchUp()
		source.KillNodes(source.Nodes...)
		link.switchTo(other.Nodes[0])
		s.checkSourceIsUnreachable("another cluster")
	})
}

// TestDenialThroughProxy enables authentication behind etcd's gRPC proxy, which drops the code of a denial.
func TestDenialThroughProxy(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("a", "")
	s := startStandby(source, 1, "--standby-of=http://"+source.StartGRPCProxy(), "--standby-user=")
	s.catchUp()
	s.lockOut()
	s.promote("--force").Fails("source is running")
}

// TestRejectedCertificate restarts a standby with a certificate that its source does not trust.
func TestRejectedCertificate(t *testing.T) {
	inShort(t)
	source := startSecureSource(t)
	s := startStandby(source, 1, source.CertFlags("--standby-")...)
	s.catchUp()
	s.awaitPage("/health", http.StatusOK, "true")

	n, trusted := s.Nodes[0], s.Nodes[0].Args
	cert, key := tc.KeyPair(t, t.TempDir(), "nobody")
	n.Args = tc.WithDefaults([]string{"--standby-cert=" + s.WriteFile("cert.pem", cert), "--standby-key=" + s.WriteFile("key.pem", key)}, trusted...)
	s.crash(n)
	s.awaitRefusal()
	s.promote("--force").Fails("source is running")
	const why = "the source refuses the standby's login"
	s.awaitPage("/health", http.StatusServiceUnavailable, why)
	s.Braid("doctor").Fails(why)
	for _, probe := range []string{"/readyz", "/livez", "/health?serializable=true"} {
		s.awaitPage(probe, http.StatusOK, "")
	}

	n.Args = trusted
	s.crash(n)
	s.awaitPage("/health", http.StatusOK, "true")
}

// TestHealthBeforeTheLoad has a standby that never reached its source.
func TestHealthBeforeTheLoad(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	link := startProxy(t, nil)
	s := newStandby(source, 1, "--standby-of="+link.url())
	s.StartAll()
	s.awaitPage("/readyz", http.StatusOK, "")
	s.awaitPage("/health", http.StatusServiceUnavailable, "has not loaded")
	s.Braid("doctor").Exits(3, "standby-refuses-clients", "has not loaded")
	link.switchTo(source.Nodes[0])
	s.awaitPage("/health", http.StatusOK, "true")
}
