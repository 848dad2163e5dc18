// Package chart runs the pods that the Helm chart renders as processes. See README.md.
package chart

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/netns"
	tc "braid/cmd/tests/testcluster"
)

var enable = flag.Bool("enable", false, "run the test, which needs root and Helm")

var bounds = tc.Bounds{Timeout: 3 * time.Minute, Interval: 100 * time.Millisecond, Attempt: 20 * time.Second}

const (
	namespace      = "tenant"
	password       = "a secret: with a colon"
	backupPassword = "another secret"
	values         = "image.repository=braid,auth.passwordSecret=root,backup.enabled=true,backup.claimName=backups,backup.passwordSecret=backup," +
		"tls.client.enabled=true,tls.client.secretName=tls,tls.peer.enabled=true,tls.peer.secretName=tls"
)

// The members use the first hosts of the network.
const (
	membersMax = 4
	backupHost = membersMax
	hookHost   = membersMax + 1
)

// release is an installation of the chart.
type release struct {
	*kubelet
	set     object
	members []*pod
	tls     *tls.Config
	// keys are those that were written, in order.
	keys []string
}

func TestLifecycle(t *testing.T) {
	if !*enable {
		t.Skip("needs -enable")
	}
	three, four := render(t, values, 3), render(t, values, 4)
	r := newRelease(t, three.only(t, "StatefulSet", ""))
	r.apply(three)
	r.check("1 installed")
	r.enableAuth()
	// It would exit without a member, until Kubernetes restarts it.
	backup := r.start(three.only(t, "Deployment", ""), "backup", backupHost)
	backup.awaitReady()

	r.upgrade(four)
	r.check("2 scaled up")
	r.upgrade(three)
	r.check("3 scaled down")

	lost := r.members[2]
	lost.Signal(syscall.SIGKILL).Wait()
	tc.Must(t, os.RemoveAll(r.source("claim", "data-"+lost.name)))
	r.unlabelled = true
	r.members[2] = r.start(r.set, lost.name, 2)
	revision := r.check("4 lost a volume")
	bounds.Run(t, tc.Braid(t), r.asRoot("doctor")...).Exits(3, "zone-unknown", "the pods of "+lost.name+" have no zone label")

	bounds.Eventually(t, "the backup", func(ctx context.Context) error {
		return tc.CheckMetric(ctx, backup.url("metrics"), "braid_backup_revision", func(stored float64) bool { return int64(stored) >= revision })
	})
	restored := tc.New(t, bounds, tc.Braid(t), 1)
	bounds.Run(t, restored.Bin, "restore", filepath.Join(r.source("claim", "backups"), "repository"), "--data-dir", restored.Nodes[0].DataDir()).Succeeds()
	restored.LogIn("root", password)
	r.checkKeys("the restored node", restored.StartAll().KV())
}

// newRelease prepares the network, the names of the pods and their certificate.
func newRelease(t *testing.T, set object) *release {
	k := &kubelet{t: t, net: tc.Value(netns.New(hookHost + 1))(t), dir: t.TempDir()}
	t.Cleanup(func() { tc.Must(t, k.net.Close()) })
	r := &release{kubelet: k, set: set}
	domain, hosts := set.Spec.ServiceName+"."+namespace+".svc", ""
	var addrs []net.IP // by which the test connects
	for i := range membersMax {
		addrs = append(addrs, net.ParseIP(k.net.Addr(i)))
		hosts += fmt.Sprintf("%s %s.%s\n", k.net.Addr(i), r.podName(i), domain)
	}
	tc.Must(t, os.WriteFile(filepath.Join(k.dir, "hosts"), []byte(hosts), 0o644))
	// The pods' user may be unable to run the original.
	tc.Must(t, os.WriteFile(filepath.Join(k.dir, "braid"), tc.Value(os.ReadFile(tc.Braid(t)))(t), 0o755))

	cert, key := selfSigned(t, "*."+domain, addrs)
	k.store("secret", "tls", map[string]string{"ca.crt": string(cert), "tls.crt": string(cert), "tls.key": string(key)})
	k.store("secret", "root", map[string]string{"password": password})
	k.store("secret", "backup", map[string]string{"password": backupPassword})
	pair := tc.Value(tls.X509KeyPair(cert, key))(t)
	r.tls = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	r.tls.RootCAs.AddCert(pair.Leaf)
	return r
}

func selfSigned(t *testing.T, name string, addrs []net.IP) (cert, key []byte) {
	private := tc.Value(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), DNSNames: []string{name}, IPAddresses: addrs, IsCA: true, BasicConstraintsValid: true}
	template.Subject.Organization = []string{"test"}
	cert = tc.Value(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))(t)
	key = tc.Value(x509.MarshalECPrivateKey(private))(t)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key})
}

func (r *release) podName(ordinal int) string { return fmt.Sprint(r.set.Metadata.Name, "-", ordinal) }

func (r *release) dial(p *pod) *clientv3.Client {
	return tc.Dial(r.t, clientv3.Config{Endpoints: []string{"https://" + p.hostPort("client")}, TLS: r.tls, Username: "root", Password: password})
}

func (r *release) enableAuth() {
	ctx, client := bounds.Context(r.t), r.dial(r.members[0])
	tc.Must(r.t, tc.ErrOf(client.UserAdd(ctx, "root", password)))
	tc.Must(r.t, tc.ErrOf(client.UserGrantRole(ctx, "root", "root")))
	bounds.Run(r.t, tc.Braid(r.t), r.asRoot("roles", "enable")...).Succeeds()
	tc.Must(r.t, tc.ErrOf(client.UserAdd(ctx, "backup", backupPassword)))
	tc.Must(r.t, tc.ErrOf(client.UserGrantRole(ctx, "backup", "braid-backup")))
	tc.Must(r.t, tc.ErrOf(client.AuthEnable(ctx)))
}

// asRoot adds the flags with which a command reaches the first member.
func (r *release) asRoot(args ...string) []string {
	certs := r.source("secret", "tls")
	return append(args, "--user=root:"+password, "--endpoints=https://"+r.members[0].hostPort("client"),
		"--cacert="+certs+"/ca.crt", "--cert="+certs+"/tls.crt", "--key="+certs+"/tls.key")
}

// apply updates the ConfigMap, and starts or stops members as the StatefulSet's controller does.
func (r *release) apply(all manifests) {
	config := all.only(r.t, "ConfigMap", "")
	r.store("configmap", config.Metadata.Name, config.Data)
	r.set = all.only(r.t, "StatefulSet", "")
	for i := len(r.members); i < r.set.Spec.Replicas; i++ {
		r.members = append(r.members, r.start(r.set, r.podName(i), i))
	}
	for _, p := range r.members[r.set.Spec.Replicas:] {
		p.Signal(syscall.SIGTERM).Wait()
	}
	r.members = r.members[:r.set.Spec.Replicas]
}

func (r *release) upgrade(all manifests) {
	hook := r.start(all.only(r.t, "Job", "pre-upgrade"), "pre-upgrade", hookHost)
	hook.Succeeds()
	if strings.Contains(hook.Output(), "failed to examine") {
		r.t.Errorf("the hook did not ask whether the pods are ok to stop:\n%s", hook.Output())
	}
	r.apply(all)
	r.start(all.only(r.t, "Job", "post-upgrade"), "post-upgrade", hookHost).Succeeds()
}

// check waits until exactly the pods are voting members, writes a key, and reads all keys through each pod.
// It returns the revision of the write.
func (r *release) check(key string) (revision int64) {
	t := r.t
	t.Helper()
	var clients []*clientv3.Client
	var want []string
	for _, p := range r.members {
		p.awaitReady()
		clients = append(clients, r.dial(p))
		want = append(want, p.name)
	}
	bounds.Eventually(t, key+": the members", func(ctx context.Context) error {
		resp, err := clients[0].MemberList(ctx)
		if err != nil {
			return err
		}
		var voters []string
		for _, m := range resp.Members {
			if !m.IsLearner {
				voters = append(voters, m.Name)
			}
		}
		slices.Sort(voters)
		if !slices.Equal(voters, want) || len(resp.Members) != len(want) {
			return fmt.Errorf("got %v, want the voters %q", resp.Members, want)
		}
		return nil
	})
	bounds.Eventually(t, key+": a put", func(ctx context.Context) error {
		resp, err := clients[len(clients)-1].Put(ctx, key, "")
		if err == nil {
			revision = resp.Header.Revision
		}
		return err
	})
	r.keys = append(r.keys, key)
	for i, client := range clients {
		r.checkKeys(want[i], client)
	}
	t.Log(key)
	return revision
}

// checkKeys repeats a read that fails, but not one with a wrong result.
func (r *release) checkKeys(node string, client *clientv3.Client) {
	r.t.Helper()
	var resp *clientv3.GetResponse
	bounds.Eventually(r.t, "a read from "+node, func(ctx context.Context) (err error) {
		resp, err = client.Get(ctx, "", clientv3.WithPrefix())
		return err
	})
	var got []string
	for _, kv := range resp.Kvs {
		got = append(got, string(kv.Key))
	}
	if !slices.Equal(got, r.keys) {
		r.t.Fatalf("%s has the keys %q, want %q", node, got, r.keys)
	}
}
