package config

import (
	"crypto/tls"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/base/trust"
)

// validityYearsMax is the most years that a time.Duration holds. More would overflow into the past.
const validityYearsMax = 292

// Prepare makes the TLS settings ready for transport.NewListener and for dialing: it creates the
// certificates of --auto-tls and --peer-auto-tls below the data directory, sets cipher suites and
// versions, and has refused connections logged. The logger is handed on through Log. It is called once, after Validate and before the
// node is started; a configuration without TLS needs it for the log lines only.
func (c *Config) Prepare(lg *zap.Logger) error {
	c.log, c.clientCAs, c.tlsFiles = lg, &trust.UsedCAs{}, trust.NewFiles(lg)
	c.generated.client = c.ClientAutoTLS && c.ClientTLS.Empty()
	c.generated.peer = c.PeerAutoTLS && c.PeerTLS.Empty()
	if err := c.prepare(lg, &c.ClientTLS, c.ClientAutoTLS, "client", slices.Concat(c.ListenClientURLs, c.ListenClientHTTPURLs)); err != nil {
		return err
	}
	return c.prepare(lg, &c.PeerTLS, c.PeerAutoTLS, "peer", c.ListenPeerURLs)
}

func (c *Config) prepare(lg *zap.Logger, t *transport.TLSInfo, auto bool, side string, listen []url.URL) error {
	switch {
	case auto && !t.Empty():
		lg.Warn("ignoring " + side + " auto TLS since certs given")
	case auto && !c.dryRun:
		hosts := make([]string, len(listen))
		for i, u := range listen {
			hosts[i] = u.Host
		}
		made, err := transport.SelfCert(lg, filepath.Join(c.DataDir, "fixtures", side), hosts, min(c.SelfSignedCertValidity, validityYearsMax))
		if err != nil {
			return fmt.Errorf("cannot create a certificate for --%s: %w", map[string]string{"client": "auto-tls", "peer": "peer-auto-tls"}[side], err)
		}
		*t = made
	}
	if !t.Empty() {
		for _, u := range listen {
			if !Secure(u) {
				lg.Warn("scheme is http or unix while key and cert files are present; ignoring key and cert files",
					zap.String(side+"-url", u.String()))
			}
		}
	}
	suites, err := tlsutil.GetCipherSuites(c.CipherSuites)
	if err != nil {
		return err
	}
	t.CipherSuites = suites
	if t.MinVersion, err = tlsutil.GetTLSVersion(c.TLSMinVersion); err != nil {
		return err
	}
	if t.MaxVersion, err = tlsutil.GetTLSVersion(c.TLSMaxVersion); err != nil {
		return err
	}
	t.Logger = lg
	t.HandshakeFailure = logRejected(lg, "rejected connection on "+side+" endpoint")
	return nil
}

// logRejected logs a failed handshake with what is known of the other side. A connection that was
// merely closed (a port probe) is logged at debug level.
func logRejected(lg *zap.Logger, msg string) func(*tls.Conn, error) {
	return func(conn *tls.Conn, err error) {
		log := lg.Warn
		if logbudget.HungUp(err.Error()) {
			log = lg.Debug
		}
		state := conn.ConnectionState()
		fields := []zap.Field{zap.String("remote-addr", conn.RemoteAddr().String()), zap.String("server-name", state.ServerName)}
		if len(state.PeerCertificates) > 0 {
			cert := state.PeerCertificates[0]
			ips := make([]string, len(cert.IPAddresses))
			for i, ip := range cert.IPAddresses {
				ips[i] = ip.String()
			}
			fields = append(fields, zap.Strings("ip-addresses", ips), zap.Strings("dns-names", cert.DNSNames))
		}
		log(msg, append(fields, zap.Error(err))...)
	}
}

// ServerTLS returns a listener's configuration for c.ClientTLS or c.PeerTLS.
func (c *Config) ServerTLS(info *transport.TLSInfo) (*tls.Config, error) {
	if info == &c.ClientTLS {
		return c.tlsFiles.ListenForClients(*info, c.clientCAs)
	}
	return c.tlsFiles.ListenForPeers(*info)
}

// TLSFiles returns the files of the node's listeners, and of its connections to peers. It is nil before Prepare.
func (c *Config) TLSFiles() *trust.Files { return c.tlsFiles }

// VerifiedFiles returns the files whose expiry would break a connection. dialsTLS says whether a peer has an https URL.
// It assumes that the peers have this member's TLS flags.
func (c *Config) VerifiedFiles(dialsTLS bool) (files []trust.File) {
	add := func(used bool, f trust.File) {
		if used && f.Path != "" {
			files = append(files, f)
		}
	}
	// The node dials nobody with --client-cert-file.
	client, peer := &c.ClientTLS, &c.PeerTLS
	servesClients := slices.ContainsFunc(slices.Concat(c.ListenClientURLs, c.ListenClientHTTPURLs, c.ListenMetricsURLs), Secure)
	add(servesClients && c.generated.client, trust.File{Flag: trust.GeneratedFlag, Path: client.CertFile})
	add(servesClients && !c.generated.client, trust.File{Flag: "cert-file", Path: client.CertFile, URLs: c.AdvertiseClientURLs})
	add(servesClients, trust.File{Flag: "trusted-ca-file", Path: client.TrustedCAFile, CAs: true, Used: c.clientCAs})
	if c.generated.peer { // such members verify nothing of each other
		return files
	}
	servesPeers := slices.ContainsFunc(c.ListenPeerURLs, Secure)
	authenticates := dialsTLS && (peer.ClientCertAuth || peer.TrustedCAFile != "")
	served := trust.File{Flag: "peer-cert-file", Peer: true, Path: peer.CertFile, Counterpart: peer.TrustedCAFile, URLs: c.InitialAdvertisePeerURLs}
	if peer.ClientCertFile == "" {
		served.CommonNames = peer.AllowedCNs
	}
	add(servesPeers || authenticates && peer.ClientCertFile == "", served)
	add(authenticates, trust.File{Flag: "peer-client-cert-file", Peer: true, Path: peer.ClientCertFile, Counterpart: peer.TrustedCAFile, CommonNames: peer.AllowedCNs})
	add(servesPeers || dialsTLS, trust.File{Flag: "peer-trusted-ca-file", Peer: true, Path: peer.TrustedCAFile, CAs: true, Counterpart: peer.CertFile})
	return files
}
