package peering

import (
	"net"
	"net/url"

	"go.uber.org/zap"
)

// ListenURLs returns the URLs at which a node accepts peers (N9). A wildcard stands for the machine's addresses.
func ListenURLs(flags []url.URL, log *zap.Logger) (urls []string) {
	for _, u := range flags {
		if u.Port() == "" || u.Hostname() != "" && !net.ParseIP(u.Hostname()).IsUnspecified() {
			urls = append(urls, u.String())
			continue
		}
		local, err := net.InterfaceAddrs()
		if err != nil {
			log.Info("failed to list this machine's addresses; peers will know only the advertised ones", zap.Error(err))
		}
		for _, a := range local {
			if network, ok := a.(*net.IPNet); ok && !network.IP.IsLinkLocalUnicast() {
				urls = append(urls, u.Scheme+"://"+net.JoinHostPort(network.IP.String(), u.Port()))
			}
		}
	}
	return urls
}
