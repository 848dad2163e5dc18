package gateway

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"braid/gateway/auth"
)

// ProgramHeader marks a request that no web page has made. Browsers let no page set a header that begins with "Sec-".
const ProgramHeader = "Sec-Braid-Program"

// hostNames are the names under which a node shows keys and flags to anonymous plain HTTP. A web page can point any
// name of its own at the node, and a browser then lets it read the responses. "*" stands for all.
type hostNames []string

// newHostNames includes the pages of CORS, since they can read all keys anyway. The whitelist's "*" is its default,
// and so allows nothing.
func newHostNames(cfg *Config) hostNames {
	names := hostNames{"", "localhost"} // a browser always sends a host
	for _, text := range slices.Concat(cfg.AdvertisedURLs, cfg.CORS) {
		if u, err := url.Parse(text); err == nil {
			names = append(names, normalHost(u.Hostname()))
		}
	}
	for _, name := range cfg.HostWhitelist {
		if name != "*" {
			names = append(names, normalHost(name))
		}
	}
	if slices.Contains(cfg.CORS, "*") {
		names = append(names, "*")
	}
	return names
}

func normalHost(name string) string {
	return strings.TrimSuffix(strings.ToLower(strings.Trim(name, "[]")), ".")
}

// admit returns an error if a request may come from a page that has rebound its name, and nothing else would stop it.
func (names hostNames) admit(r *http.Request, users *auth.Store) error {
	host := normalHost(hostOf(r.Host))
	_, notAddress := netip.ParseAddr(host)
	authenticates, _ := users.Enabled()
	if r.TLS != nil || authenticates || notAddress == nil || r.Header.Get(ProgramHeader) != "" || anyOf(names, host) {
		return nil
	}
	return fmt.Errorf("this member does not know the name %q, which may belong to another site. "+
		"Use the member's address or advertised name, or allow this name with --host-whitelist='*,%s'", host, host)
}
