package applications

import (
	"net/url"
	"path/filepath"
	"testing"

	"braid/cmd/tests/install"
	tc "braid/cmd/tests/testcluster"
)

// toozResult is pytest's summary for the pinned release. It shows tests that begin to skip themselves.
const toozResult = `\b58 passed, 16 skipped, 2 deselected\b`

// toozSelection leaves out a test that dials a fixed port, and one that misuses a mock in a way that fails on Python 3.13.
// pytest matches parts of names, so the last term keeps the tests whose names extend the second one's.
const toozSelection = "not test_connection_error_bad_host and (not test_lock_context_manager_acquire_argument or acquire_argument_)"

// tooz's tests take one address and tolerate no failed request. They therefore run once at each node, while
// the next one is down.
func TestTooz(t *testing.T) {
	skipUnlessEnabled(t)
	dir := tc.Value(install.Cached("tooz",
		install.Conda{"python=3.13", "msgpack-python=1", "psutil=7", "pyyaml=6", "wrapt=1"},
		install.Debian{"python3-tooz=6.3.0-*", "python3-etcd3gw=2.4.2-*", "python3-pytest=8.3.5-*",
			"python3-certifi", "python3-chardet", "python3-debtcollector", "python3-fasteners", "python3-fixtures", "python3-futurist",
			"python3-idna", "python3-iniconfig", "python3-iso8601", "python3-netaddr", "python3-oslo.i18n", "python3-oslo.serialization",
			"python3-oslo.utils", "python3-packaging", "python3-pbr", "python3-pluggy", "python3-pyparsing", "python3-requests",
			"python3-stevedore", "python3-tenacity", "python3-testtools", "python3-urllib3", "python3-voluptuous"}))(t)
	// Locks and groups have random UUIDs as names. The driver has no setting for a password.
	onStores(t, tlsOnly, []string{"/tooz/locks8", "tooz/groups/", "tooz/groups/8"}, func(t *testing.T, c cluster) {
		options := url.Values{"api_version": {"v3"}}
		if c.TLS != nil {
			options.Set("ca_cert", c.TLS.TrustedCAFile)
			options.Set("cert_cert", c.TLS.CertFile)
			options.Set("cert_key", c.TLS.KeyFile)
		}
		for i, n := range c.Nodes {
			down := c.Nodes[(i+1)%len(c.Nodes)]
			c.KillNodes(down)
			c.awaitReads()
			pytest := bounds.Prepare(t, filepath.Join(dir, "bin", "python"), "-m", "pytest", "-q", "-p", "no:cacheprovider", "--disable-warnings",
				"--pyargs", "tooz.tests.test_coordination", "-k", toozSelection)
			pytest.Cmd.Dir = t.TempDir()
			pytest.Cmd.Env = append(pytest.Cmd.Env, "HOME="+c.Dir, "PYTHONPATH="+install.PythonPath(dir),
				"TOOZ_TEST_URL=etcd3+"+n.ClientURL()+"?"+options.Encode())
			pytest.Start().Succeeds(toozResult)
			c.StartNodes(down)
		}
	})
}
