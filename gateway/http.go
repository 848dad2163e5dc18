package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"expvar"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	gw "github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pbgw "go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/api/v3/version"
	electiongw "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw"
	lockgw "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"

	"braid/gateway/auth"
	"braid/gateway/internal/preface"
)

// buildHTTP builds what answers to HTTP on the client port: health, version, metrics and the JSON
// form of the API.
func (s *Server) buildHTTP() error {
	mux := http.NewServeMux()
	s.routes, s.origins, s.hostNames = mux, newOrigins(s.cfg.CORS, s.cfg.Logger), newHostNames(&s.cfg)
	keyed := s.cfg.KeyedMetrics
	anyone, root := s.buildPages(keyed.ForAnyone), s.buildPages(keyed.ForRoot)
	s.pages = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/metrics" && (r.TLS != nil || !keyed.NeedTLS) && s.isRootOr(r, auth.Monitor) {
			root.ServeHTTP(w, r)
		} else {
			anyone.ServeHTTP(w, r)
		}
	})
	for _, path := range probePaths {
		mux.Handle(path, s.pages)
	}
	mux.HandleFunc("/version", s.serveVersion)
	mux.HandleFunc("/debug/vars", s.serveVars)
	if s.cfg.StatusPage != nil {
		mux.HandleFunc("/status/", s.admitPage(s.serveStatusPage))
	}
	if s.cfg.Pprof {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", s.serveCmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	if !s.cfg.DisableJSON {
		if err := s.handleJSON(mux); err != nil {
			return err
		}
	}
	s.http = &http.Server{
		Handler:           s.guard(s.access(mux)),
		ConnContext:       s.httpConnContext,
		ReadHeaderTimeout: 5 * time.Minute,
		ErrorLog:          log.New(io.Discard, "", 0), // what clients do wrong is not our news
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: int(min(s.cfg.MaxConcurrentStreams, math.MaxInt32)), MaxReceiveBufferPerStream: httpStreamWindowBytes, MaxReceiveBufferPerConnection: httpConnWindowBytes},
	}
	preface.Configure(s.http)
	return nil
}

// KeyedMetrics are two forms of the metrics whose labels can hold parts of keys.
type KeyedMetrics struct {
	ForRoot, ForAnyone prometheus.Gatherer
	// NeedTLS is set if certificates restrict the clients. A plain metrics port is then open to callers that are none.
	NeedTLS bool
}

func (s *Server) buildPages(keyed prometheus.Gatherer) http.Handler {
	all := prometheus.Gatherer(s.cfg.Registry)
	if keyed != nil {
		all = prometheus.Gatherers{all, keyed}
	}
	mux := http.NewServeMux()
	probes{&s.cfg, s.metrics}.register(mux)
	metrics := promhttp.InstrumentMetricHandler(s.cfg.Registry, promhttp.HandlerFor(all, promhttp.HandlerOpts{}))
	mux.Handle("/metrics", metrics)
	starting := startingPages(metrics)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.gate.open.Load() {
			mux.ServeHTTP(w, r)
		} else {
			starting.ServeHTTP(w, r)
		}
	})
}

func (s *Server) serveVersion(w http.ResponseWriter, r *http.Request) {
	if !onlyGet(w, r) {
		return
	}
	v := version.Versions{Server: version.Version, Cluster: s.cfg.Cluster.ClusterVersion(), Storage: s.cfg.Cluster.StorageVersion()}
	if v.Cluster == "" {
		v.Cluster = "not_decided"
	}
	if v.Storage == "" {
		v.Storage = "unknown"
	}
	body, err := json.Marshal(&v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(body)
}

// serveVars is etcd's page of what the process publishes through expvar, with the raft status that
// etcd publishes there. Nothing is registered process-wide.
func (s *Server) serveVars(w http.ResponseWriter, r *http.Request) {
	if !onlyGet(w, r) {
		return
	}
	c, cmdline := s.cfg.Cluster, s.cmdline(r)
	raft, err := json.Marshal(map[string]any{
		"id": strconv.FormatUint(c.MemberID(), 16), "lead": strconv.FormatUint(c.Leader(), 16),
		"term": c.RaftTerm(), "commit": c.RaftIndex(), "applied": c.RaftAppliedIndex(),
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	fmt.Fprintf(w, "{\n%q: %s", "raft.status", raft)
	expvar.Do(func(kv expvar.KeyValue) {
		if kv.Key == "cmdline" {
			kv.Value = expvar.Func(func() any { return cmdline })
		}
		fmt.Fprintf(w, ",\n%q: %s", kv.Key, kv.Value)
	})
	fmt.Fprint(w, "\n}\n")
}

// cmdline replaces os.Args, which may hold a password. Only root sees the flags, since they hold tokens and keys.
func (s *Server) cmdline(r *http.Request) []string {
	if s.cfg.Cmdline == nil || !s.isRootOr(r, 0) {
		return os.Args[:1]
	}
	return s.cfg.Cmdline
}

// serveCmdline has the format of pprof.Cmdline.
func (s *Server) serveCmdline(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, strings.Join(s.cmdline(r), "\x00"))
}

// handleJSON installs etcd's JSON mapping. Its requests go to the gRPC server through a pipe, so
// that they pass the same limits, checks and metrics.
func (s *Server) handleJSON(mux *http.ServeMux) error {
	conn, err := grpc.NewClient("passthrough:///gateway",
		grpc.WithContextDialer(s.dialPipe),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// A window that grows would buffer megabytes for each stalled client.
		grpc.WithStaticStreamWindowSize(chunkBytes), grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return fmt.Errorf("gateway: %w", err)
	}
	s.json = conn
	// As on etcd, a header such as Grpc-Metadata-Token becomes the call's metadata.
	routes := gw.NewServeMux(gw.WithLegacyHeaderMatching(), gw.WithMetadata(jsonMetadata), gw.WithStreamErrorHandler(streamStatus), gw.WithMarshalerOption(gw.MIMEWildcard, &gw.HTTPBodyMarshaler{
		Marshaler: boundedMarshaler{&gw.JSONPb{
			MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		}, s.jsonBytesMax()},
	}))
	for _, register := range []func(context.Context, *gw.ServeMux, *grpc.ClientConn) error{
		pbgw.RegisterKVHandler, pbgw.RegisterWatchHandler, pbgw.RegisterLeaseHandler,
		pbgw.RegisterClusterHandler, pbgw.RegisterMaintenanceHandler, pbgw.RegisterAuthHandler,
		lockgw.RegisterLockHandler, electiongw.RegisterElectionHandler,
	} {
		if err := register(context.Background(), routes, conn); err != nil {
			return fmt.Errorf("gateway: %w", err)
		}
	}
	mux.Handle("/v3/", s.webSockets(s.boundJSON(routes)))
	return nil
}

// dialPipe connects to the gRPC server of this process.
func (s *Server) dialPipe(ctx context.Context, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	if !s.grpcConns.deliver(server) {
		client.Close()
		server.Close()
		return nil, net.ErrClosed
	}
	return client, nil
}

// access is what every HTTP request passes first: gRPC that came over a connection whose client
// also speaks plain HTTP, the old prefix of the JSON paths, the host names that plain HTTP accepts,
// certificates that cannot be heeded, and the origins of web pages.
func (s *Server) access(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			s.serveGRPCOverHTTP(w, r)
			return
		}
		if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
			r.URL.Path = "/v3/" + rest
		}
		if !acceptsHost(w, r, s.cfg.HostWhitelist) {
			return
		}
		if r.TLS != nil && s.cfg.ClientCertAuth && !s.cfg.DisableJSON && strings.HasPrefix(r.URL.Path, "/v3/") && namesClient(r.TLS) && s.authEnabled(r.Context()) {
			// The request would be nobody's, or that of its token, and not of whom the certificate names.
			http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
			return
		}
		if !s.origins.admit(w, r) {
			return
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// acceptsHost refuses plain HTTP for other host names. Otherwise a web page could reach a server inside by rebinding
// its own name.
func acceptsHost(w http.ResponseWriter, r *http.Request, whitelist []string) bool {
	host := hostOf(r.Host)
	if r.TLS != nil || anyOf(whitelist, host) {
		return true
	}
	http.Error(w, fmt.Sprintf("the host %q is not among the accepted ones (see --host-whitelist)", host), http.StatusMisdirectedRequest)
	return false
}

// namesClient says whether a client's certificate has a common name.
func namesClient(state *tls.ConnectionState) bool {
	return slices.ContainsFunc(state.VerifiedChains, func(chain []*x509.Certificate) bool {
		return len(chain) > 0 && chain[0].Subject.CommonName != ""
	})
}

// authEnabled says whether authentication is enabled, as far as this node knows.
func (s *Server) authEnabled(ctx context.Context) (enabled bool) {
	_ = s.check(ctx, func(a asks) error { // not called while everybody may do everything
		enabled = a.view.IsAuthEnabled()
		return nil
	})
	return enabled
}

func hostOf(hostport string) string {
	if host, _, err := net.SplitHostPort(hostport); err == nil {
		return host
	}
	return hostport
}
