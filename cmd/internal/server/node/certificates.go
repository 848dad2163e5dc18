package node

import (
	"slices"
	"strings"

	"braid/cmd/internal/base/trust"
	"braid/pd/pdpb"
)

// certificatesOf returns the check of the node's certificates.
func certificatesOf(n *Node) trust.Certificates {
	needsTLS := func(m pdpb.Member) bool {
		return m.ID != n.self && slices.ContainsFunc(m.PeerURLs, func(u string) bool {
			return strings.HasPrefix(u, "https:") || strings.HasPrefix(u, "unixs:")
		})
	}
	return trust.Certificates{Logger: n.log, Loaded: n.cfg.TLSFiles(), Files: func() []trust.File {
		return n.cfg.VerifiedFiles(slices.ContainsFunc(n.table().Members, needsTLS))
	}}
}
