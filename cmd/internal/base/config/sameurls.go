package config

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// resolveTimeout bounds the lookups of one comparison. It allows for two dead name servers, which take 5 s each.
const resolveTimeout = 15 * time.Second

// ErrUnresolved reports that URLs could not be compared, because a name has no address at present.
var ErrUnresolved = errors.New("cannot compare peer URLs")

// SameURLs reports whether two lists of valid URLs are equal once their host names are resolved.
func SameURLs(a, b []string) (bool, error) {
	ua, errA := types.NewURLs(a)
	ub, errB := types.NewURLs(b)
	if errA != nil || errB != nil {
		return false, nil
	}
	return sameAddresses(ua, ub)
}

// sameAddresses is SameURLs for parsed URLs. Its error wraps ErrUnresolved.
func sameAddresses(a, b types.URLs) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	return compareURLs(a, b, func(host string) ([]string, error) { return net.DefaultResolver.LookupHost(ctx, host) })
}

type hostLookup func(host string) (addresses []string, err error)

// compareURLs accepts any address of a name. etcd accepts only the first, and resolvers vary the order.
func compareURLs(a, b types.URLs, lookup hostLookup) (bool, error) {
	asWritten := func(host string) ([]string, error) { return []string{host}, nil }
	for _, resolve := range []hostLookup{asWritten, lookup} {
		left, err := canonicalURLs(a, resolve)
		if err != nil {
			return false, err
		}
		right, err := canonicalURLs(b, resolve)
		if err != nil {
			return false, err
		}
		if len(a) == len(b) && eachOccurs(left, right) && eachOccurs(right, left) {
			return true, nil
		}
	}
	return false, nil
}

// canonicalURLs returns, for each URL, its canonical form at each address of its host.
func canonicalURLs(urls types.URLs, lookup hostLookup) ([][]string, error) {
	forms := make([][]string, len(urls))
	for i, u := range urls {
		if isUnix(u) || u.Hostname() == "" {
			forms[i] = []string{u.String()}
			continue
		}
		hosts, err := lookup(u.Hostname())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrUnresolved, err)
		}
		for _, host := range hosts {
			forms[i] = append(forms[i], canonicalURL(u, host))
		}
	}
	return forms, nil
}

func canonicalURL(u url.URL, host string) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	return u.Scheme + "://" + net.JoinHostPort(strings.ToLower(host), strings.TrimLeft(u.Port(), "0"))
}

// eachOccurs reports whether each URL has a form that one of the others has too.
func eachOccurs(urls, others [][]string) bool {
	all := slices.Concat(others...)
	for _, forms := range urls {
		if !slices.ContainsFunc(forms, func(form string) bool { return slices.Contains(all, form) }) {
			return false
		}
	}
	return true
}
