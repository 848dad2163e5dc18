package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestReplaceCA replaces the CA, certificate and key of a running cluster together, as cert-manager does.
func TestReplaceCA(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.enableTLS()
	args := slices.Clone(c.args)
	c.bootstrap(3)
	metrics := "https://" + freeAddr(t)
	stays, restarts := c.voters[0], c.voters[1]
	must(t, stays.Term(bounded(t)))
	stays.Args = append(stays.Args, "--listen-metrics-urls="+metrics)
	c.start(stays)
	old, err := tls.LoadX509KeyPair(c.tls.CertFile, c.tls.KeyFile)
	must(t, err)

	backupMetrics := freeAddr(t)
	backup := exec.Command(c.bin, append([]string{"backup", filepath.Join(c.dir, "repository"), "--continuous", "--listen-metrics=" + backupMetrics}, c.flags(restarts)...)...)
	backup.Env = []string{"TMPDIR=" + c.dir}
	must(t, backup.Start())
	t.Cleanup(func() {
		must(t, backup.Process.Kill())
		_ = backup.Wait() // it reports the kill
	})
	standby := c.newNode()
	standby.InitialCluster = standby.Name + "=" + standby.PeerURL()
	standby.Args = append(args, "--standby-of="+restarts.ClientURL(),
		"--standby-cacert="+c.tls.TrustedCAFile, "--standby-cert="+c.tls.CertFile, "--standby-key="+c.tls.KeyFile)
	must(t, standby.Start(bounded(t)))
	followed := func(key string) {
		put, err := c.client(stays).Put(bounded(t), key, "v")
		must(t, err)
		eventually(t, "the standby has "+key, func(context.Context) error {
			value, err := c.ctlAt(standby, "get", key, "--print-value-only", "--consistency=s")
			if err == nil && value == "" {
				err = errors.New("not found")
			}
			return err
		})
		eventually(t, "the backup has "+key, func(context.Context) error {
			page, err := fetch(nil, "http://"+backupMetrics+"/metrics")
			if err == nil && !strings.Contains(page, fmt.Sprintf("\nbraid_backup_revision %d\n", put.Header.Revision)) {
				err = errors.New("it is behind")
			}
			return err
		})
	}
	followed("before")

	c.enableTLS()
	must(t, restarts.Term(bounded(t)))
	c.start(restarts)
	followed("after")

	for _, url := range []string{stays.ClientURL(), metrics} {
		config, err := c.tls.ClientConfig()
		must(t, err)
		_, err = fetch(config, url+"/metrics")
		must(t, err)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &old, nil }
		if _, err := fetch(config, url+"/metrics"); err == nil {
			t.Errorf("%s admits a certificate of the old CA", url)
		}
	}
}

func fetch(config *tls.Config, url string) (string, error) {
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	return string(page), err
}
