package listeners

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// lookupPatience is how long DNS may delay a known origin: a quarter of the shortest silence after which a member
	// counts as down.
	lookupPatience = 250 * time.Millisecond
	// originsMax allows for several certificates and addresses of each member of a large cluster.
	originsMax = 1024
)

// errNoDNS marks a refusal that a working resolver might not have caused.
var errNoDNS = errors.New("DNS is unavailable")

// origins remembers which certificate has passed checkOrigin from which IP address, until DNS contradicts it. Peers
// reconnect after a short pause, which etcd's connections outlast, and must be able to while DNS is down.
type origins struct {
	dns    resolver
	checks singleflight.Group

	mu     sync.Mutex
	passed []string // the most recent last; the oldest is dropped at originsMax
}

// check is checkOrigin with that memory. Its lookups continue in the background until ctx ends.
func (o *origins) check(ctx context.Context, cert *x509.Certificate, remote string) error {
	ip, _, err := net.SplitHostPort(remote)
	if err != nil {
		return err
	}
	origin := fmt.Sprintf("%x %s", sha256.Sum256(cert.Raw), ip)
	checked := o.checks.DoChan(origin, func() (any, error) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		return nil, o.record(origin, checkOrigin(ctx, o.dns, cert, remote))
	})
	select {
	case result := <-checked:
		return result.Err
	case <-time.After(lookupPatience):
	}
	if o.hasPassed(origin) {
		return nil
	}
	return (<-checked).Err
}

func (o *origins) hasPassed(origin string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Contains(o.passed, origin)
}

// record takes the result of checkOrigin, and returns the one that counts.
func (o *origins) record(origin string, refusal error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if errors.Is(refusal, errNoDNS) && slices.Contains(o.passed, origin) {
		return nil
	}
	o.passed = slices.DeleteFunc(o.passed, func(other string) bool { return other == origin })
	if refusal == nil {
		o.passed = append(o.passed, origin)
	}
	if len(o.passed) > originsMax {
		o.passed = o.passed[1:]
	}
	return refusal
}

// unanswered reports whether a lookup failed without learning that there is no such record.
func unanswered(err error) bool {
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && !failure.IsNotFound
}
