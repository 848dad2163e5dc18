package admission

import (
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
)

// hasAddress reports whether the sender of s advertises a member's address or listens on it. It resolves no name,
// because a wrong DNS answer is what it must detect.
func hasAddress(id *datadir.Identity, member raftid.StoreID, s *admissionpb.Status) bool {
	listed, advertised := addresses(peerURLs(id, member)), addresses(s.GetPeerUrls())
	// Any machine may advertise localhost: it is the flag's default.
	aliases := slices.DeleteFunc(addresses(id.Advertised[member]), isLocal)
	if routable := slices.DeleteFunc(slices.Clone(listed), isLocal); len(routable) > 0 {
		listed = routable // the response may have come from another machine
	}
	return isMember(id, member) && (ShareURL(advertised, slices.Concat(listed, aliases)) || ShareURL(addresses(s.GetListenUrls()), listed))
}

// OtherAddresses returns the URLs whose addresses none of own has.
func OtherAddresses(urls, own []string) []string {
	return slices.DeleteFunc(slices.Clone(urls), func(u string) bool { return ShareURL(addresses([]string{u}), addresses(own)) })
}

// addresses reduces URLs to one spelling of their hosts and ports. A Unix socket's URL stays as it is.
func addresses(urls []string) []string {
	list := slices.Clone(urls)
	for i, text := range urls {
		u, err := url.Parse(text)
		if err == nil && (u.Scheme == "http" || u.Scheme == "https") {
			list[i] = net.JoinHostPort(canonicalHost(u.Hostname()), strings.TrimLeft(u.Port(), "0"))
		}
	}
	return list
}

func canonicalHost(host string) string {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if host == "localhost" {
		return "127.0.0.1"
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String()
	}
	return host
}

func isLocal(address string) bool {
	a, err := netip.ParseAddrPort(address)
	return err == nil && (a.Addr().IsLoopback() || a.Addr().IsUnspecified())
}
