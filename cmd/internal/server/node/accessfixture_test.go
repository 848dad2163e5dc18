package node

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/oracle"
	"braid/gateway"
	"braid/gateway/auth"
	"braid/pd/pdpb"
)

type settings = auth.Settings

var errLagging = errors.New("the test holds the settings back")

// laggingSettings holds back a node's copy of the users, while its read points and regions stay current: the state
// of a node that has just reconnected. A request that waits for the copy fails with errLagging.
type laggingSettings struct {
	settings
	mu     sync.Mutex
	held   bool
	fence  pdpb.Fence
	list   []pdpb.Setting
	onWait func(context.Context) error // replaces errLagging
}

func (l *laggingSettings) hold() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = true
	l.fence, l.list = l.settings.Settings()
}

func (l *laggingSettings) catchUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = false
}

func (l *laggingSettings) setOnWait(f func(context.Context) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.onWait = f
}

func (l *laggingSettings) Settings() (pdpb.Fence, []pdpb.Setting) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held {
		return l.fence, l.list
	}
	return l.settings.Settings()
}

func (l *laggingSettings) WaitSettings(ctx context.Context, fence pdpb.Fence) error {
	if err := l.settings.WaitSettings(ctx, fence); err != nil {
		return err
	}
	l.mu.Lock()
	held, onWait := l.held, l.onWait
	l.mu.Unlock()
	switch {
	case !held:
		return nil
	case onWait != nil:
		return onWait(ctx)
	}
	return errLagging
}

type credentialKind string

const (
	token         credentialKind = "token"
	invalidToken  credentialKind = "invalid token"
	certificate   credentialKind = "certificate"
	password      credentialKind = "password"
	wrongPassword credentialKind = "wrong password"
)

// credential is how a client identifies itself; the zero value is not at all. The user "keys" may read and write
// every key, "nobody" none, and "revoked" has or had the root role.
type credential struct {
	kind credentialKind
	user string
}

var allCredentials = []credential{
	{}, {invalidToken, ""},
	{token, "root"}, {token, "revoked"}, {token, "keys"}, {token, "nobody"},
	{certificate, "root"}, {certificate, "revoked"}, {certificate, "keys"}, {certificate, "nobody"},
	{password, "root"}, {password, "revoked"}, {password, "keys"}, {wrongPassword, "root"},
}

func (c credential) password() string {
	return map[credentialKind]string{password: "pw", wrongPassword: "wrong"}[c.kind]
}

// accessFixture is a node whose client port takes plain and TLS connections.
type accessFixture struct {
	t       *testing.T
	n       *testNode
	lag     *laggingSettings
	auth    pb.AuthClient // as root
	tokens  map[string]string
	clients map[string]accessClient // by the certificate's user; "" has no TLS
}

type accessClient struct {
	tls  *tls.Config
	grpc *grpc.ClientConn
	http *http.Client
}

func newAccessFixture(t *testing.T, tokens string) *accessFixture {
	f := &accessFixture{t: t, lag: &laggingSettings{}, tokens: map[string]string{}, clients: map[string]accessClient{}}
	ca, dir := issueCertificate(t, "server", nil), t.TempDir()
	c := newCluster(t, 1, splitAt("k"), func(cfg *config.Config) {
		cfg.AuthToken, cfg.EnablePprof = tokens, true
		cfg.ListenClientURLs = append(slices.Clone(cfg.ListenClientURLs), url.URL{Scheme: "https", Host: cfg.ListenClientURLs[0].Host})
		cfg.ClientTLS.CertFile, cfg.ClientTLS.KeyFile = writeCertificate(t, dir, ca)
		cfg.ClientTLS.TrustedCAFile, cfg.ClientTLS.ClientCertAuth = cfg.ClientTLS.CertFile, true
	})
	c.tune.wrapSettings = func(s *oracle.Settings) auth.Settings { f.lag.settings = s; return f.lag }
	c.start(c.nodes...)
	f.n = c.nodes[0]

	roots := x509.NewCertPool()
	roots.AddCert(ca.Leaf)
	ctx, users := within(t), slices.AppendSeq([]string{"root", "revoked", "keys", "nobody"}, maps.Keys(roleUsers))
	for _, user := range append(users, "") {
		client := accessClient{grpc: f.n.conn}
		if user != "" {
			client.tls = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{issueCertificate(t, user, &ca)}}
			client.grpc = mustDo[*grpc.ClientConn](t)(grpc.NewClient(f.host(), grpc.WithTransportCredentials(credentials.NewTLS(client.tls))))
			t.Cleanup(func() { c.noError(client.grpc.Close()) })
		}
		client.http = &http.Client{Transport: &http.Transport{TLSClientConfig: client.tls}}
		t.Cleanup(client.http.CloseIdleConnections)
		f.clients[user] = client
	}
	f.auth = pb.NewAuthClient(f.clients["root"].grpc)
	for _, user := range users {
		c.noError(second(f.auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: "pw"})))
	}
	c.noError(second(f.auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "keys"})))
	all := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a"), RangeEnd: []byte("z")}
	c.noError(second(f.auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "keys", Perm: all})))
	for user, role := range map[string]string{"root": "root", "revoked": "root", "keys": "keys"} {
		c.noError(second(f.auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: role})))
	}
	c.noError(second(pb.NewLeaseClient(f.n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 3600})))
	c.noError(second(f.n.kv.Put(ctx, &pb.PutRequest{Key: []byte("e/1"), Lease: 1})))
	f.write()
	return f
}

// issueCertificate returns a certificate for the loopback address; without a parent, that of an authority.
func issueCertificate(t *testing.T, name string, parent *tls.Certificate) tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: parent == nil, BasicConstraintsValid: true,
	}
	if parent == nil {
		parent = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	der := mustDo[[]byte](t)(x509.CreateCertificate(rand.Reader, template, parent.Leaf, public, parent.PrivateKey))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: mustDo[*x509.Certificate](t)(x509.ParseCertificate(der))}
}

func writeCertificate(t *testing.T, dir string, c tls.Certificate) (certFile, keyFile string) {
	certFile, keyFile = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	key := mustDo[[]byte](t)(x509.MarshalPKCS8PrivateKey(c.PrivateKey))
	if err := errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	return certFile, keyFile
}

func (f *accessFixture) host() string    { return f.n.cfg.ListenClientURLs[0].Host }
func (f *accessFixture) peerURL() string { return f.n.cfg.InitialAdvertisePeerURLs[0].String() }

// write puts the key k past the gateway, as a client of another node would.
func (f *accessFixture) write() {
	f.n.noError(second(f.n.n.router.Put(within(f.t), &pb.PutRequest{Key: []byte("k")})))
}

// lagBehind commits a change of users that the node does not learn.
func (f *accessFixture) lagBehind(change func() error) {
	f.lag.hold()
	if err := change(); classify(err) != waits {
		f.t.Fatalf("the change to miss: %v", err)
	}
}

func (f *accessFixture) login(users ...string) {
	for _, user := range users {
		resp, err := f.auth.Authenticate(within(f.t), &pb.AuthenticateRequest{Name: user, Password: "pw"})
		f.tokens[user] = mustDo[*pb.AuthenticateResponse](f.t)(resp, err).Token
	}
}

func (f *accessFixture) revoke() error {
	return second(f.auth.UserRevokeRole(within(f.t), &pb.AuthUserRevokeRoleRequest{Name: "revoked", Role: "root"}))
}

// enableAgain undoes an AuthDisable, which ends all tokens.
func (f *accessFixture) enableAgain() {
	f.n.noError(second(f.auth.AuthEnable(within(f.t), &pb.AuthEnableRequest{})))
	f.n.noError(second(f.auth.UserGrantRole(within(f.t), &pb.AuthUserGrantRoleRequest{User: "revoked", Role: "root"})))
	f.login("revoked")
	f.n.noError(f.revoke())
	f.login("root", "keys", "nobody")
}

// token returns the token to send, if any. Before the first login, no token is valid.
func (f *accessFixture) token(c credential) string {
	if c.kind != token && c.kind != invalidToken {
		return ""
	}
	if t := f.tokens[c.user]; t != "" {
		return t
	}
	return "invalid.1"
}

func (f *accessFixture) client(c credential) (client accessClient, secure string) {
	if c.kind == certificate {
		return f.clients[c.user], "s"
	}
	return f.clients[""], ""
}

func (f *accessFixture) header(c credential) http.Header {
	h := http.Header{}
	if t := f.token(c); t != "" {
		h.Set("Authorization", t)
	} else if c.password() != "" {
		h.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(c.user+":"+c.password())))
	}
	return h
}

func (f *accessFixture) describe(method string) (m protoreflect.MethodDescriptor, jsonPath string) {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	m = mustDo[protoreflect.Descriptor](f.t)(protoregistry.GlobalFiles.FindDescriptorByName(name)).(protoreflect.MethodDescriptor)
	return m, proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule).GetPost()
}

// protocols are those that can carry a row's method with some credentials.
func (f *accessFixture) protocols(row accessRow, c credential) []string {
	if _, path := f.describe(row.method); path == "" || c.password() != "" || isJoin(row) {
		return []string{"gRPC"}
	}
	return []string{"gRPC", "JSON", "WebSocket"}
}

func isJoin(row accessRow) bool { return strings.Contains(row.request, "JOIN_URL") }

// call makes a request. It reads a stream up to its first message, a watch up to its first event, and a snapshot or
// backup to its end, because only two may run at a time.
func (f *accessFixture) call(protocol string, row accessRow, c credential) (outcome, string) {
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	open := map[string]func(context.Context, string, string, credential) (func() (string, error), error){
		"gRPC": f.openGRPC, "JSON": f.openJSON, "WebSocket": f.openWebSocket,
	}[protocol]
	if isJoin(row) {
		ctx = metadata.AppendToOutgoingContext(ctx, gateway.JoinMetadata, "1")
	}
	next, err := open(ctx, row.method, strings.NewReplacer("PEER_URL", f.peerURL(), "JOIN_URL", f.peerURL()).Replace(row.request), c)
	var text string
	if err == nil {
		text, err = next()
	}
	switch {
	case err != nil:
	case row.method == watchMethod && classify(errors.New(text)) == served:
		f.write()
		text, err = next()
	case isExport(row.method):
		for err == nil {
			_, err = next()
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
	}
	if row.method == observeMethod && errors.Is(err, io.EOF) {
		return refused, "no response"
	}
	if err != nil {
		text = err.Error()
	}
	return classify(errors.New(text)), text[:min(len(text), 200)]
}

// randomField matches a token, or a snapshot with its salted password hashes. Either can spell "EOF".
var randomField = regexp.MustCompile(`"(token|blob)":\s*"[^"]*"`)

// classify goes by the text, which is all that some protocols keep of an error.
func classify(err error) outcome {
	if err == nil {
		return served
	}
	message := randomField.ReplaceAllString(err.Error(), "")
	mentions := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(message, text) })
	}
	switch {
	case mentions(errLagging.Error()):
		return waits
	case mentions("user name is empty", "permission denied", "invalid auth token", "revision of auth store is old",
		"authentication failed", "CommonName of client"):
		return refused
	case mentions("deadline exceeded", "timed out", "there is no method", "Not Found", "Not Allowed", "EOF", "connection", "websocket:"):
		return "failed"
	}
	return served
}

func TestClassifyIgnoresRandomData(t *testing.T) {
	for text, want := range map[string]outcome{
		`{"header":{},"token":"e30.xEOFx"}`: served, `{"result":{"blob": "RDhQEOFx"}}`: served, "unexpected EOF": "failed",
	} {
		if got := classify(errors.New(text)); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func (f *accessFixture) openGRPC(ctx context.Context, method, request string, c credential) (func() (string, error), error) {
	m, _ := f.describe(method)
	req := dynamicpb.NewMessage(m.Input())
	f.n.noError(protojson.Unmarshal([]byte(request), req))
	if t := f.token(c); t != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, t)
	} else if c.password() != "" {
		ctx = gateway.WithPassword(ctx, c.user, c.password())
	}
	client, _ := f.client(c)
	stream, err := client.grpc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: m.IsStreamingClient(), ServerStreams: m.IsStreamingServer()}, method)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(req); err != nil && !errors.Is(err, io.EOF) { // RecvMsg has the reason for an EOF
		return nil, err
	}
	return func() (string, error) {
		resp := dynamicpb.NewMessage(m.Output())
		if err := stream.RecvMsg(resp); err != nil || method != watchMethod {
			return "", err
		}
		return fmt.Sprint(resp), nil // a watch is refused in a response
	}, nil
}

func (f *accessFixture) openJSON(ctx context.Context, method, request string, c credential) (func() (string, error), error) {
	_, path := f.describe(method)
	client, secure := f.client(c)
	req := mustDo[*http.Request](f.t)(http.NewRequestWithContext(ctx, "POST", "http"+secure+"://"+f.host()+path, strings.NewReader(request)))
	req.Header = f.header(c)
	resp, err := client.http.Do(req)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { resp.Body.Close() })
	lines := bufio.NewReader(resp.Body)
	return func() (string, error) {
		line, err := lines.ReadString('\n')
		if line != "" {
			return line, nil
		}
		return "", err
	}, nil
}

func (f *accessFixture) openWebSocket(ctx context.Context, method, request string, c credential) (func() (string, error), error) {
	_, path := f.describe(method)
	client, secure := f.client(c)
	conn, resp, err := (&websocket.Dialer{TLSClientConfig: client.tls}).DialContext(ctx, "ws"+secure+"://"+f.host()+path, f.header(c))
	if errors.Is(err, websocket.ErrBadHandshake) {
		return nil, fmt.Errorf("%w: %s", err, mustDo[[]byte](f.t)(io.ReadAll(resp.Body)))
	} else if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	return func() (string, error) {
		_, message, err := conn.ReadMessage()
		if websocket.IsCloseError(err, websocket.CloseNormalClosure) {
			err = io.EOF
		}
		return string(message), err
	}, conn.WriteMessage(websocket.TextMessage, []byte(request))
}

// get returns the status and the body of a page.
func (f *accessFixture) get(path string, c credential) (int, []byte) {
	client, secure := f.client(c)
	req := mustDo[*http.Request](f.t)(http.NewRequestWithContext(within(f.t), "GET", "http"+secure+"://"+f.host()+path, nil))
	req.Header = f.header(c)
	resp := mustDo[*http.Response](f.t)(client.http.Do(req))
	defer resp.Body.Close()
	return resp.StatusCode, mustDo[[]byte](f.t)(io.ReadAll(resp.Body))
}
