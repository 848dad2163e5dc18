package gateway

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// origins are the web pages that may use the HTTP API. See Config.CORS.
type origins []string

// trusts reports whether a request comes from a program, this server's own pages or an origin listed by name.
// WebSocket libraries send the server's own address as their origin.
func (o origins) trusts(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	u, err := url.Parse(origin)
	return origin == "" || slices.Contains(o, origin) || err == nil && strings.EqualFold(u.Host, r.Host) && !mayBeRebound(u, r)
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
	case slices.Contains(o, "*"):
		allowOrigin(w, "*")
	case slices.Contains(o, origin):
		allowOrigin(w, origin)
	case strings.HasPrefix(r.URL.Path, "/v3/") && !o.trusts(r):
		http.Error(w, fmt.Sprintf("the origin %q is not among the accepted ones (see --cors)", origin), http.StatusForbidden)
		return false
	}
	return true
}

func allowOrigin(w http.ResponseWriter, origin string) {
	w.Header().Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	w.Header().Add("Access-Control-Allow-Origin", origin)
	w.Header().Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}
