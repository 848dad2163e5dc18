package secrets

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestSecrets uses every secret properly and wrongly. No marker may appear in a route, log, metric, trace, report,
// error message or repository.
func TestSecrets(t *testing.T) {
	r := newRun(t)
	traces := r.collectTraces()
	source, users := r.startSource(traces)
	r.runStandbys(source, users, traces)
	r.runDiscovery(source, users, traces)
	r.runJoiners(source, users)
	r.runCommands(source, users)
	r.runBackups(source, users)
	r.runMistakes()

	for _, n := range r.nodes {
		tc.Must(r.t, n.Signal(syscall.SIGTERM)) // flushes the spans
	}
	for _, n := range r.nodes {
		<-n.Exited()
		r.checkFiles(n.Dir)
	}
	if r.check("a trace", traces.all()); !bytes.Contains(traces.all(), []byte("Authenticate")) {
		t.Error("no login was traced")
	}
	r.checkCoverage()
}

// users are accounts of the source, which all have the root role.
type users struct {
	r      *run
	client *clientv3.Client
	root   string
	// passwords are by the name of the flag, variable or key that will hold each. That is the user's name too.
	passwords map[string]string
}

func (u users) pair(name string) string { return name + ":" + u.passwords[name] }

// startSource returns a member with TLS, JWT and authentication.
func (r *run) startSource(traces *traces) (*proc.Node, users) {
	metrics := tc.FreeAddr(r.t)
	n := r.node("source", traces, slices.Concat(
		r.keyFlags("cert-file", "key-file"), r.keyFlags("client-cert-file", "client-key-file"),
		r.keyFlags("peer-cert-file", "peer-key-file"), r.keyFlags("peer-client-cert-file", "peer-client-key-file"),
		[]string{"--auth-token=jwt,sign-method=HS256,priv-key=" + r.file(r.marker("auth-token")), "--listen-metrics-urls=http://" + metrics})...)
	n.TLS = true
	tc.Must(r.t, n.Start(r.ctx))
	u := users{r: r, root: r.marker("root's password"), passwords: map[string]string{}}
	cfg := clientv3.Config{Endpoints: []string{n.ClientURL()}, TLS: &tls.Config{InsecureSkipVerify: true}, Logger: zap.NewNop()}
	c, err := clientv3.New(cfg)
	tc.Must(r.t, err)
	defer c.Close()
	for _, name := range []string{"root", "standby-user", "standby-password-file", "ETCD_STANDBY_USER", "discovery-user", "discovery-password",
		"join-user", "join-password", "join-password-file",
		"user", "password", "ETCDCTL_USER", "ETCDCTL_PASSWORD"} {
		if u.passwords[name] = u.root; name != "root" {
			u.passwords[name] = r.marker(name)
		}
		tc.Must(r.t, tc.ErrOf(c.UserAdd(r.ctx, name, r.marker("a first password"))))
		tc.Must(r.t, tc.ErrOf(c.UserChangePassword(r.ctx, name, u.passwords[name])))
		tc.Must(r.t, tc.ErrOf(c.UserGrantRole(r.ctx, name, "root")))
	}
	tc.Must(r.t, tc.ErrOf(c.Put(r.ctx, "a", "")))
	tc.Must(r.t, tc.ErrOf(c.AuthEnable(r.ctx)))
	if _, err := c.Authenticate(r.ctx, "root", r.marker("a wrong password")); err == nil {
		r.t.Fatal("a wrong password was accepted")
	}
	login, err := c.Authenticate(r.ctx, "root", u.root)
	tc.Must(r.t, err)
	cfg.Token = r.plant(login.Token, "a token", "discovery-config.client.auth.token")
	u.passwords["token"] = cfg.Token
	u.client, err = clientv3.New(cfg)
	tc.Must(r.t, err)
	r.t.Cleanup(func() { u.client.Close() })
	r.checkRoutes(n.ClientURL(), u.root, routes[1:]...)
	r.checkRoutes("http://"+metrics, u.root, "/metrics")
	return n, u
}

// fromFile moves a member's flags into a configuration file, and adds to it.
func (r *run) fromFile(n *proc.Node, yaml string) {
	for _, flag := range n.Flags() {
		name, value, found := strings.Cut(strings.TrimPrefix(flag, "--"), "=")
		if !found {
			value = "true"
		}
		yaml += fmt.Sprintf("%s: %q\n", name, value)
	}
	n.Args = []string{"--config-file=" + r.file(yaml)}
}

// runStandbys gives the credentials as a flag, a file, a variable and a key of the configuration file.
func (r *run) runStandbys(source *proc.Node, u users, traces *traces) {
	var nodes []*proc.Node
	standby := func(args ...string) *proc.Node {
		n := r.node(fmt.Sprint("standby", len(nodes)), traces, append(args, "--standby-of="+source.ClientURL(), "--standby-insecure-skip-tls-verify")...)
		nodes = append(nodes, n)
		return n
	}
	n := standby(append(r.keyFlags("standby-cert", "standby-key"), "--standby-user", u.pair("standby-user"),
		"--discovery-proxy=http://u:"+r.marker("discovery-proxy")+"@127.0.0.1:1", "--discovery-password="+r.marker("discovery-password"))...)
	n.Env = []string{"ETCD_STANDBY_USER=u:" + r.marker("a shadowed variable"), "ETCD_ROOT_PASSWORD=" + r.marker("an unknown variable")}
	standby("--standby-user=standby-password-file", "--standby-password-file="+r.file(u.passwords["standby-password-file"]))
	r.fromFile(standby(), fmt.Sprintf("standby-user: u:%s\nstandby-user: %s\n", r.marker("a repeated key"), u.pair("standby-user")))

	// Nothing uses the user info of a URL, but a pasted one may have it.
	n = standby()
	n.Env = []string{"ETCD_STANDBY_USER=" + u.pair("ETCD_STANDBY_USER")}
	for flag, addr := range map[string]string{"listen-client-urls": n.Client, "advertise-client-urls": n.Client, "listen-peer-urls": n.Peer, "listen-metrics-urls": tc.FreeAddr(r.t)} {
		n.Args = append(n.Args, fmt.Sprintf("--%s=http://u:%s@%s", flag, r.marker(flag), addr))
	}
	peer := fmt.Sprintf("http://u:%s@%s", r.marker("initial-advertise-peer-urls", "initial-cluster"), n.Peer)
	n.Args = append(n.Args, "--initial-advertise-peer-urls="+peer, "--initial-cluster="+n.Name+"="+peer)

	tc.Must(r.t, (&proc.Cluster{Nodes: nodes}).Start(r.ctx))
	for _, n := range nodes {
		client := []string{"--endpoints=" + n.ClientURL(), "--user=root:" + u.root, "--command-timeout=1m"}
		tc.Must(r.t, proc.Poll(r.ctx, 100*time.Millisecond, func() (bool, error) {
			out, _ := r.output(nil, append([]string{"standby", "status"}, client...)...) // fails if the users arrive during the call
			return regexp.MustCompile(`users: +current`).MatchString(out), n.CheckRunning()
		}))
		r.succeeds(nil, append([]string{"standby", "status", "-o", "json"}, client...)...)
		r.checkRoutes(n.ClientURL(), u.root, "/debug/vars", "/debug/pprof/cmdline", "/status/survey")
		r.checkDoctor(nil, client...)
	}
}

func (r *run) checkDoctor(env []string, flags ...string) {
	// The exit status depends on the findings.
	if out, err := r.output(env, append([]string{"doctor", "-o", "json"}, flags...)...); !strings.Contains(out, `"findings"`) {
		r.t.Errorf("doctor: %v: %s", err, out)
	}
}

// runDiscovery founds clusters of one member through the source.
func (r *run) runDiscovery(source *proc.Node, u users, traces *traces) {
	var nodes []*proc.Node
	member := func(args ...string) *proc.Node {
		name := fmt.Sprint("discovered", len(nodes))
		tc.Must(r.t, tc.ErrOf(u.client.Put(r.ctx, "/_etcd/registry/"+name+"/_config/size", "1")))
		n := r.node(name, traces, append(args, "--initial-cluster=", "--discovery-token="+name, "--discovery-endpoints="+source.ClientURL(),
			"--discovery-insecure-transport=false", "--discovery-insecure-skip-tls-verify", "--discovery-dial-timeout=1m", "--discovery-request-timeout=1m")...)
		nodes = append(nodes, n)
		return n
	}
	member(append(r.keyFlags("discovery-cert", "discovery-key"), "-discovery-user="+u.pair("discovery-user"))...)
	member("--discovery-user=discovery-password").Env = []string{"ETCD_DISCOVERY_PASSWORD=" + u.passwords["discovery-password"]}
	r.fromFile(member(), "discovery-config: {client: {auth: {token: "+u.passwords["token"]+"}}}\n")
	tc.Must(r.t, (&proc.Cluster{Nodes: nodes}).Start(r.ctx))
	for _, n := range nodes {
		r.checkRoutes(n.ClientURL(), "", "/debug/vars")
	}
}

// runJoiners log in, and are then refused because they have the source's name.
func (r *run) runJoiners(source *proc.Node, u users) {
	for _, login := range [][]string{
		{"--join-user", u.pair("join-user")},
		{"--join-user=join-password", "--join-password=" + u.passwords["join-password"]},
		{"--join-user=join-password-file", "--join-password-file=" + r.file(u.passwords["join-password-file"])},
	} {
		n := proc.New(proc.Config{Name: source.Name, Dir: r.t.TempDir(), Client: tc.FreeAddr(r.t), Peer: tc.FreeAddr(r.t), Args: slices.Concat(
			login, r.keyFlags("join-cert", "join-key"), []string{"--log-level=debug", "--join=" + source.ClientURL(), "--join-insecure-skip-tls-verify"})})
		if out, _ := r.output(nil, n.Flags()...); !strings.Contains(out, "choose another --name") {
			r.t.Errorf("the joiner did not log in: %s", out)
		}
	}
}

func clientFlags(source *proc.Node) []string {
	return []string{"--endpoints=" + source.ClientURL(), "--insecure-skip-tls-verify", "--command-timeout=1m"}
}

func (r *run) runCommands(source *proc.Node, u users) {
	flags := append(clientFlags(source), r.keyFlags("cert", "key")...)
	list := append([]string{"region", "list", "-o", "json"}, flags...)
	r.checkDoctor([]string{"ETCDCTL_USER=" + u.pair("ETCDCTL_USER")}, flags...)
	r.succeeds([]string{"ETCDCTL_USER=ETCDCTL_PASSWORD", "ETCDCTL_PASSWORD=" + u.passwords["ETCDCTL_PASSWORD"]}, list...)
	r.succeeds(nil, slices.Concat(list, []string{"--user=password", "--password=" + u.passwords["password"]})...)
	r.fails(nil, slices.Concat(list, []string{"--user=root:" + r.marker("user")})...)
	r.succeeds(nil, slices.Concat([]string{"bench", "put", "--duration=100ms", "--clients=1", "-o", "json", "--user=" + u.pair("user")}, flags)...)
}

func (r *run) runBackups(source *proc.Node, u users) {
	flags := append(clientFlags(source), "--user="+u.pair("user"))
	backup := func(args ...string) []string { return slices.Concat([]string{"backup"}, args, flags) }
	identity := filepath.Join(r.dir, "identity")
	r.succeeds(nil, "backup", "--generate-key", identity)
	text, err := os.ReadFile(identity)
	tc.Must(r.t, err)
	private := r.plant(regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(string(text)), "identity-file", "encrypt-to")
	dir := filepath.Join(r.dir, "backups")
	tc.Must(r.t, os.Mkdir(dir, 0o700))
	r.succeeds(nil, backup(dir+"/one", "-o", "json")...)
	r.fails(nil, backup(dir+"/two", "--encrypt-to="+private)...)
	r.fails(nil, backup(dir+"/two", "--identity-file="+private)...)
	r.fails(nil, backup(dir+"/two", "--identity-file="+r.file(private+"x"))...)

	for name, keys := range map[string][]string{"plain": nil, "encrypted": {"--identity-file=" + identity}} {
		repository, metrics := filepath.Join(dir, name), tc.FreeAddr(r.t)
		cmd := r.command(nil, backup(append(keys, repository, "--continuous", "--interval=50ms", "--listen-metrics="+metrics)...)...)
		var log bytes.Buffer
		program := tc.Value(proc.Supervise(cmd, proc.KeepOpen(&log)))(r.t)
		tc.Must(r.t, proc.Poll(r.ctx, 100*time.Millisecond, func() (bool, error) {
			_, err := r.output(nil, append([]string{"restore", repository, "--data-dir=" + r.t.TempDir()}, keys...)...)
			return err == nil, nil
		}))
		r.checkRoutes("http://"+metrics, "", "/metrics")
		tc.Must(r.t, program.Signal(syscall.SIGTERM))
		tc.Must(r.t, program.Wait())
		r.check("the log of the continuous backup", log.Bytes())
		r.succeeds(nil, append([]string{"restore", repository, "--list", "-o", "json"}, keys...)...)
	}
	if r.checkFiles(dir) < 3 {
		r.t.Error("the backups have no files")
	}

	// As Amazon's does, this server repeats the signed headers when it refuses a signature.
	s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, "<Error><Code>SignatureDoesNotMatch</Code><Message>The signature does not match.</Message><CanonicalRequest>"+
			req.Header.Get("X-Amz-Security-Token")+"</CanonicalRequest></Error>")
	}))
	defer s3.Close()
	toS3 := backup("s3://bucket/x", "--s3-endpoint="+s3.URL, "--s3-region=us-east-1", "--s3-retry-timeout=1s")
	env := []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=" + r.marker("AWS_SECRET_ACCESS_KEY"), "AWS_SESSION_TOKEN=" + r.marker("AWS_SESSION_TOKEN")}
	r.fails(env, toS3...)
	for _, profile := range []string{"[default]\naws_access_key_id = id\naws_secret_access_key = ", "[default]\n"} {
		r.fails([]string{"AWS_SHARED_CREDENTIALS_FILE=" + r.file(profile+r.marker("AWS_SHARED_CREDENTIALS_FILE"))}, toS3...)
	}
	withUser := func(name string) string { return "http://id:" + r.marker(name) + "@" + s3.Listener.Addr().String() }
	r.fails(env, backup("s3://bucket/x", "--s3-endpoint="+withUser("s3-endpoint"))...)
	r.fails(append(env, "AWS_ENDPOINT_URL="+withUser("AWS_ENDPOINT_URL")), backup("s3://bucket/x")...)
	r.fails(append(env, "AWS_ENDPOINT_URL_S3="+withUser("AWS_ENDPOINT_URL_S3")), backup("s3://bucket/x")...)
	r.fails(env, backup("s3://id:"+r.marker("a bucket's URL")+"@bucket/x", "--s3-endpoint="+s3.URL)...)
	r.fails(nil, backup(dir+"/two", "--continuous", "--listen-metrics="+withUser("listen-metrics"))...)
}

// runMistakes gives secrets in forms that are refused.
func (r *run) runMistakes() {
	client, peer, closed := "http://"+tc.FreeAddr(r.t), "http://"+tc.FreeAddr(r.t), tc.FreeAddr(r.t)
	server := func(env []string, args ...string) {
		r.t.Helper()
		r.fails(env, append([]string{"--data-dir=" + r.t.TempDir(), "--log-level=debug", "--listen-client-urls=" + client, "--advertise-client-urls=" + client,
			"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer}, args...)...)
	}
	for _, flag := range []string{"standby-of", "join", "listen-client-http-urls", "advertise-client-urls", "initial-cluster"} {
		for _, form := range []string{"ftp://u:%s@%s", "u:%s@%s/x", "http://u:%s/,%%@%s/x"} {
			server(nil, "--"+flag+"="+fmt.Sprintf(form, r.marker(flag), closed))
		}
	}
	server([]string{"ETCD_STANDBY_OF=ftp://u:" + r.marker("standby-of") + "@" + closed})
	server(nil, "--standby-user", "root", r.marker("a password after a space"))
	server(nil, "--standby-usr=root:"+r.marker("a misspelled flag"))
	server(nil, "--standby-user=root:"+r.marker("standby-user"))
	server(nil, "--discovery=http://"+closed+"/"+r.marker("discovery"))
	server(nil, "--config-file="+r.file(fmt.Sprintf("listen-client-urls: %s\nlisten-peer-urls: %s\nstandby-pasword: %s", client, peer, r.marker("an unknown key"))),
		"--standby-user=root:"+r.marker("an ignored flag"))
	server(nil, "--config-file="+r.file("standby-user: *"+r.marker("a YAML alias")))
	server(nil, "--config-file="+r.file("standby-user: {root: "+r.marker("a YAML mapping")+"}"))
	server(nil, "--config-file="+r.file("standby-of: ftp://u:"+r.marker("standby-of")+"@"+closed))
	// These two are accepted and logged, and then fail for lack of a file.
	server(nil, "--distributed-tracing-address=u:"+r.marker("distributed-tracing-address")+"@"+closed, "--standby-of="+closed, "--standby-cacert=none")
	server(nil, "--discovery-endpoints=http://u:"+r.marker("discovery-endpoints")+"@"+closed, "--discovery-token=t", "--discovery-cacert=none")

	// A key in place of its file's name, and a file that holds no key.
	cert, _, key := r.keyPair("a key in place of its file")
	standby := []string{"--standby-of=" + closed, "--standby-cert=" + cert}
	server([]string{"ETCD_STANDBY_KEY=" + key}, standby...)
	server(nil, append(standby, "--standby-key="+r.file(r.marker("standby-key")))...)
	server(nil, "--auth-token=jwt,sign-method=ES256,priv-key="+key)
	server(nil, "--auth-token=jwt,sign-method=ES256,priv-key="+r.file(r.marker("auth-token")))
	r.fails(nil, "region", "list", "--endpoints="+closed, "--cert="+cert, "--key="+key)

	for _, command := range [][]string{{"region", "list"}, {"doctor"}, {"bench", "put"}, {"standby", "promote"}, {"backup", r.t.TempDir(), "--continuous"}} {
		r.fails(nil, append(command, "--endpoints=http://u:"+r.marker("endpoints")+"@"+closed, "--command-timeout=1s")...)
	}
	r.fails([]string{"ETCDCTL_ENDPOINTS=u:" + r.marker("endpoints") + "@" + closed}, "pd", "status", "--command-timeout=1s")
}
