// Package endpoint reads the client address of a cluster in the forms that etcdctl accepts, and connects to it.
package endpoint

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// Endpoint is a host and a port, or a Unix socket.
type Endpoint struct {
	Scheme  string // http, https, unix, unixs, or empty if none was given
	Address string
}

// Parse reads HOST:PORT, or a URL without a path.
func Parse(s string) (Endpoint, error) {
	s = strings.TrimSpace(s)
	scheme, address, found := strings.Cut(s, "://")
	if !found && strings.HasPrefix(s, "unixs:") {
		scheme, address, _ = strings.Cut(s, ":")
	} else if !found {
		scheme, address = "", s
	}
	e := Endpoint{strings.ToLower(scheme), strings.TrimRight(address, "/")}
	host, port, err := net.SplitHostPort(e.Address)
	switch {
	case e.Address == "":
		return e, fmt.Errorf("%q is not an endpoint", s)
	case e.Scheme == "unix" || e.Scheme == "unixs" || strings.HasPrefix(s, "unix:"): // gRPC itself dials unix:PATH
		return e, nil
	case strings.Contains(address, "@"): // not quoted, because it may hold a password
		return e, errors.New("an endpoint cannot hold a user or a password; they have their own flags")
	case e.Scheme != "" && e.Scheme != "http" && e.Scheme != "https":
		return e, fmt.Errorf("%q: the scheme must be http, https, unix or unixs", s)
	case err != nil || port == "" || strings.ContainsAny(host+port, "/ ?#"):
		return e, fmt.Errorf("%q: an endpoint is HOST:PORT without a path, such as 10.0.0.1:2379 or https://[::1]:2379", s)
	}
	if _, err := net.LookupPort("tcp", port); err != nil {
		return e, fmt.Errorf("%q: %q is not a port", s, port)
	}
	return e, nil
}

// DefaultScheme is that of an endpoint without one. As in etcdctl, it depends on whether there are TLS settings.
func DefaultScheme(tlsSettings bool) string {
	if tlsSettings {
		return "https"
	}
	return "http"
}

func (e Endpoint) String() string { return strings.TrimPrefix(e.Scheme+"://"+e.Address, "://") }

// Secure reports whether the scheme asks for TLS.
func (e Endpoint) Secure() bool { return e.Scheme == "https" || e.Scheme == "unixs" }

// Target returns the name that gRPC dials.
func (e Endpoint) Target() string {
	if strings.HasPrefix(e.Scheme, "unix") {
		return "unix:" + e.Address
	}
	return "passthrough:///" + e.Address
}

// URL returns the endpoint as a URL, in which a socket's directories are a path.
func (e Endpoint) URL() url.URL {
	if i := strings.Index(e.Address, "/"); i >= 0 {
		return url.URL{Scheme: e.Scheme, Host: e.Address[:i], Path: e.Address[i:]}
	}
	return url.URL{Scheme: e.Scheme, Host: e.Address}
}
