package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"path/filepath"
	"slices"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestReplaceCA replaces the CA, certificate and key of a running cluster together, as cert-manager does.
func TestReplaceCA(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.RequireTLS("")
	c.bootstrap(3)
	metrics := "https://" + tc.FreeAddr(t)
	stays, restarts := c.Nodes[0], c.Nodes[1]
	c.StopNodes(stays)
	stays.Args = append(stays.Args, "--listen-metrics-urls="+metrics)
	c.start(stays)
	old, err := tls.LoadX509KeyPair(c.TLS.CertFile, c.TLS.KeyFile)
	tc.Must(t, err)

	backupMetrics := tc.FreeAddr(t)
	backup := tc.Bounds{}.Prepare(t, c.Bin, append([]string{"backup", filepath.Join(c.Dir, "repository"), "--continuous", "--listen-metrics=" + backupMetrics}, c.ConnectFlags(restarts)...)...)
	backup.Cmd.Env = []string{"TMPDIR=" + c.Dir}
	backup.Start()
	standby := c.NewNode()
	standby.InitialCluster = standby.Name + "=" + standby.PeerURL()
	standby.Args = slices.Concat(c.Args, c.CertFlags("--standby-"), []string{"--standby-of=" + restarts.ClientURL()})
	c.StartNodes(standby)
	followed := func(key string) {
		put, err := c.Dial(stays).Put(bounds.Context(t), key, "v")
		tc.Must(t, err)
		bounds.Eventually(t, "the standby has "+key, func(context.Context) error {
			value, err := c.ctlAt(standby, "get", key, "--print-value-only", "--consistency=s")
			if err == nil && value == "" {
				err = errors.New("not found")
			}
			return err
		})
		bounds.Eventually(t, "the backup has "+key, func(ctx context.Context) error {
			return tc.CheckMetric(ctx, "http://"+backupMetrics, "braid_backup_revision", func(rev float64) bool { return rev == float64(put.Header.Revision) })
		})
	}
	followed("before")

	c.RequireTLS("")
	c.StopNodes(restarts)
	c.start(restarts)
	followed("after")

	for _, url := range []string{stays.ClientURL(), metrics} {
		config, err := c.TLS.ClientConfig()
		tc.Must(t, err)
		_, err = tc.Fetch(bounds.Context(t), config, url+"/metrics")
		tc.Must(t, err)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &old, nil }
		if _, err := tc.Fetch(bounds.Context(t), config, url+"/metrics"); err == nil {
			t.Errorf("%s admits a certificate of the old CA", url)
		}
	}
}
