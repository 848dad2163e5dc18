package survey

import (
	"net"
	"net/netip"
	"net/url"
	"slices"

	"braid/cmd/internal/base/config"
)

// pageURL returns where a browser finds the node's status page, or "" if it cannot. It returns nil if the client URLs
// serve the page. No flag advertises --listen-client-http-urls, so the host may have to come from a client URL.
func pageURL(flags *config.Config) *string {
	if len(flags.ListenClientHTTPURLs) == 0 {
		return nil
	}
	for _, listen := range onTCP(flags.ListenClientHTTPURLs) {
		advertised := onTCP(flags.AdvertiseClientURLs)
		besideGRPC := slices.ContainsFunc(flags.ListenClientURLs, func(u url.URL) bool { return u.Hostname() == listen.Hostname() })
		ip, err := netip.ParseAddr(listen.Hostname())
		anyAddress := listen.Hostname() == "" || err == nil && ip.IsUnspecified()
		switch {
		case isLoopback(listen) && !slices.ContainsFunc(advertised, isLoopback), anyAddress && len(advertised) == 0:
			continue
		case !isLoopback(listen) && len(advertised) > 0 && (anyAddress || besideGRPC): // a certificate has that name
			listen.Host = net.JoinHostPort(advertised[0].Hostname(), listen.Port())
		}
		return new(listen.String())
	}
	return new("")
}

func onTCP(urls []url.URL) []url.URL {
	return slices.DeleteFunc(slices.Clone(urls), func(u url.URL) bool { return u.Scheme != "http" && u.Scheme != "https" })
}

func isLoopback(u url.URL) bool {
	ip, err := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || err == nil && ip.IsLoopback()
}
