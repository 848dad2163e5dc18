package admission

import (
	"slices"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
)

// WrongScheme returns the member's peer URLs if its listeners speak the protocol of none of them, or else nil. An https
// URL at an address of which the member knows nothing, or which it advertises as such, may be a proxy that ends TLS.
func WrongScheme(id *datadir.Identity, advertised, listening []string) []string {
	listed := peerURLs(id, id.StoreID)
	own := slices.Concat(listening, slices.DeleteFunc(slices.Clone(advertised), func(u string) bool { return !isPlain(u) }))
	mayWork := func(u string) bool {
		mayBeProxy := strings.HasPrefix(u, "https:") && !ShareURL(addresses([]string{u}), addresses(own))
		return mayBeProxy || slices.ContainsFunc(listening, func(l string) bool { return isPlain(l) == isPlain(u) })
	}
	if slices.ContainsFunc(listed, mayWork) {
		return nil
	}
	return listed
}
