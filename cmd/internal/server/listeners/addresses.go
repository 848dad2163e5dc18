package listeners

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"braid/cmd/internal/base/config"
)

// CheckAddresses finds TCP listeners that could not be bound even if their ports were free: those with an address of
// another machine, and those that two flags share. It leaves the ports alone, because the node may be running.
func CheckAddresses(cfg *config.Config) error {
	var errs []error
	clients := slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs)
	taken := map[string]bool{}
	for i, u := range slices.Concat(clients, cfg.ListenPeerURLs, cfg.ListenMetricsURLs) {
		if u.Scheme != "http" && u.Scheme != "https" {
			continue
		}
		l, err := net.Listen("tcp", net.JoinHostPort(u.Hostname(), "0"))
		if err == nil {
			err = l.Close()
		}
		// One client port can take both schemes.
		if taken[u.Host] && i >= len(clients) && u.Port() != "0" && !cfg.SocketOpts.ReusePort {
			err = errors.New("another listener of this node has the same address")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("cannot listen on %s: %w", u.String(), err))
		}
		taken[u.Host] = true
	}
	return errors.Join(errs...)
}
