package applications

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/install"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const vaultConfig = `
api_addr      = "http://%[1]s"
cluster_addr  = "https://%[2]s"
disable_mlock = true

listener "tcp" {
  address         = %[1]q
  cluster_address = %[2]q
  tls_disable     = true
}

storage "etcd" {
  address      = %[3]q
  etcd_api     = "v3"
  ha_enabled   = "true"
  lock_timeout = "%[4]ds"
  %[5]s
}
`

const vaultCredentials = `
  username      = %[1]q
  password      = %[2]q
  tls_ca_file   = %[3]q
  tls_cert_file = %[3]q
  tls_key_file  = %[4]q
`

// Vault sends no telemetry unless it is configured to. Without these variables, its Snowflake driver would still ask
// cloud metadata services for the platform, and start a D-Bus daemon.
var vaultQuiet = []string{"SNOWFLAKE_DISABLE_PLATFORM_DETECTION=true", "DBUS_SESSION_BUS_ADDRESS=disabled:"}

// vault is one server.
type vault struct {
	*proc.Program
	addr, token string
}

func startVault(t *testing.T, c cluster, bin, name string) *vault {
	v := &vault{addr: tc.FreeAddr(t)}
	var credentials string
	if as := c.Credentials(); as.User != "" {
		credentials = fmt.Sprintf(vaultCredentials, as.User, as.Password, as.CertFile, as.KeyFile)
	}
	config := fmt.Appendf(nil, vaultConfig, v.addr, tc.FreeAddr(t), strings.Join(tc.URLs(c.Nodes...), ","), leaseSeconds, credentials)
	cmd := exec.Command(bin, "server", "-config="+c.WriteFile(name+".hcl", config))
	cmd.Env = slices.Clone(vaultQuiet)
	v.Program = c.startProgram(name, cmd)
	bounds.Eventually(t, "starting Vault", func(ctx context.Context) error {
		tc.Must(t, v.Alive())
		return tc.ErrOf(v.request(http.MethodGet, "sys/seal-status", "").Send(ctx))
	})
	return v
}

func (v *vault) request(method, path, body string) tc.Request {
	return tc.Request{Method: method, URL: "http://" + v.addr + "/v1/" + path, Body: body, Header: http.Header{"X-Vault-Token": {v.token}}}
}

func (v *vault) unseal(t *testing.T, key string) {
	tc.Value(v.request(http.MethodPut, "sys/unseal", fmt.Sprintf(`{"key": %q}`, key)).Send(bounds.Context(t)))(t)
}

// vaultLeader is a server's view of the election. ActiveTime is when it won.
type vaultLeader struct {
	IsSelf     bool   `json:"is_self"`
	ActiveTime string `json:"active_time"`
	Address    string `json:"leader_address"`
}

// awaitLeader returns the server's view once it names a leader.
func (v *vault) awaitLeader(t *testing.T, when string) (leader vaultLeader) {
	bounds.Eventually(t, "asking for Vault's leader "+when, func(ctx context.Context) error {
		err := v.request(http.MethodGet, "sys/leader", "").Decode(ctx, &leader)
		if err == nil && leader.Address == "" {
			err = errors.New("there is none")
		}
		return err
	})
	return leader
}

// awaitActive waits until the server has won the election and loaded its state, which its health check requires.
func (v *vault) awaitActive(t *testing.T) {
	bounds.Eventually(t, "waiting for an active Vault", func(ctx context.Context) error {
		return tc.ErrOf(v.request(http.MethodGet, "sys/health", "").Send(ctx))
	})
}

func secretPath(item int) string { return fmt.Sprintf("secret/%d", item) }

func TestVault(t *testing.T) {
	skipUnlessEnabled(t)
	bin := filepath.Join(tc.Value(install.Cached("vault", install.Conda{"vault=2.0.1"}))(t), "bin", "vault")
	onStores(t, tlsAndPassword, prefixed("/vault/", "core/keyring", "core/lock", "logical", "sys/token"), func(t *testing.T, c cluster) {
		active := startVault(t, c, bin, "active")
		var secrets struct {
			Keys      []string
			RootToken string `json:"root_token"`
		}
		tc.Must(t, active.request(http.MethodPut, "sys/init", `{"secret_shares": 1, "secret_threshold": 1}`).Decode(bounds.Context(t), &secrets))
		active.token = secrets.RootToken
		active.unseal(t, secrets.Keys[0])
		active.awaitActive(t)
		tc.Value(active.request(http.MethodPost, "sys/mounts/secret", `{"type": "kv"}`).Send(bounds.Context(t)))(t)
		elected := active.awaitLeader(t, "after the election")
		standby := startVault(t, c, bin, "standby")
		standby.token = secrets.RootToken
		standby.unseal(t, secrets.Keys[0])

		// The standby finds the active server through the lock, and forwards these writes.
		w := startWriter(t, func(ctx context.Context, item int) error {
			return tc.ErrOf(standby.request(http.MethodPut, secretPath(item), fmt.Sprintf(`{"item": %d}`, item)).Send(ctx))
		})
		c.killInTurn(func(when string) {
			w.await(when)
			first, second := active.awaitLeader(t, when), standby.awaitLeader(t, when)
			if first != elected || second.IsSelf || second.Address != elected.Address {
				t.Fatalf("%s, the servers report the leaders %+v and %+v, want %+v", when, first, second, elected)
			}
		})
		acked := w.stop()

		// The standby has cached no secret. It takes over when the lock's lease expires.
		tc.Must(t, active.Kill())
		c.KillNodes(c.Leader())
		standby.awaitActive(t)
		for _, item := range acked {
			var secret struct{ Data struct{ Item int } }
			tc.Must(t, standby.request(http.MethodGet, secretPath(item), "").Decode(bounds.Context(t), &secret))
			if secret.Data.Item != item {
				t.Errorf("%s holds %d", secretPath(item), secret.Data.Item)
			}
		}
	})
}
