package gateway

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"go.uber.org/zap"
)

// origins are the web pages that may use the HTTP API. See Config.CORS.
type origins struct {
	listed []string // in their normal form
	log    *zap.Logger
}

func newOrigins(cors []string, log *zap.Logger) origins {
	o := origins{log: log}
	for _, origin := range cors {
		o.listed = append(o.listed, normalOrigin(origin))
	}
	return o
}

var defaultPorts = map[string]string{"http": ":80", "https": ":443"}

// normalOrigin writes an origin as browsers do: in lower case, without a default port or a path. It leaves other
// texts, such as "*" and "null", as they are.
func normalOrigin(origin string) string {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" {
		return origin
	}
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), defaultPorts[u.Scheme])
}

func (o origins) lists(origin string) bool { return slices.Contains(o.listed, normalOrigin(origin)) }

// trusts reports whether a request comes from a program, this server's own pages or an origin listed by name.
// WebSocket libraries send the server's own address as their origin.
func (o origins) trusts(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" || o.lists(origin) {
		return true
	}
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && normalOrigin(origin) == normalOrigin(u.Scheme+"://"+r.Host) && !mayBeRebound(u, r)
}

// mayBeRebound reports whether a page that has this server's origin may have got it by pointing its own DNS name here.
// Browsers show themselves by either header, and a page cannot remove Accept-Language.
func mayBeRebound(origin *url.URL, r *http.Request) bool {
	_, language := r.Header["Accept-Language"]
	browser := language || strings.HasPrefix(r.UserAgent(), "Mozilla/")
	host := origin.Hostname()
	return browser && origin.Scheme == "http" && host != "localhost" && net.ParseIP(host) == nil
}

// admit lets browsers show the response to the listed origins, and refuses the API to all others. Headers alone would
// not do: a browser sends a plain POST or opens a WebSocket without asking first.
func (o origins) admit(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	switch {
	case o.lists("*"):
		allowOrigin(w, "*")
	case origin != "" && o.lists(origin):
		allowOrigin(w, origin)
	case strings.HasPrefix(r.URL.Path, "/v3/") && !o.trusts(r):
		o.refuse(w, r, normalOrigin(origin))
		return false
	}
	return true
}

// refuse also logs, because WebSocket libraries hide the body of a refusal. A program's origin differs from the host
// when a proxy changes that.
func (o origins) refuse(w http.ResponseWriter, r *http.Request, origin string) {
	advice := "if it is yours, start the member with --cors=" + origin
	if origin == "null" {
		advice = "any site can send that origin, so give the page one of its own for --cors"
	}
	o.log.Warn("refused a request from another origin", zap.String("remote-addr", r.RemoteAddr), zap.String("host", r.Host),
		zap.String("origin", origin), zap.String("advice", advice))
	http.Error(w, fmt.Sprintf("the origin %q is not among the accepted ones; %s", origin, advice), http.StatusForbidden)
}

func allowOrigin(w http.ResponseWriter, origin string) {
	w.Header().Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	w.Header().Add("Access-Control-Allow-Origin", origin)
	w.Header().Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}
