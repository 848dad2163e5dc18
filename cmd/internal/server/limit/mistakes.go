package limit

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"braid/gateway"
)

const (
	// plausibleSizeMin is 1 KiB: a lower number is more likely to count MiB or GiB than bytes.
	plausibleSizeMin = 1 << 10
	// probeMax, together with measureMax, is below the default --command-timeout.
	probeMax = time.Second
)

// missingUnit warns of a quota that is probably not meant in bytes.
func missingUnit(size *int64) []string {
	if size == nil || *size == 0 || *size >= plausibleSizeMin {
		return nil
	}
	return []string{fmt.Sprintf("the quota is only %d bytes; --size takes a unit, as in %[1]dGiB", *size)}
}

// wrongSlash warns of a pattern that lacks or has a leading slash, unlike the keys. That a pattern matches nothing is
// not enough, because limits are usually set before a tenant's first write.
func wrongSlash(ctx context.Context, kv pb.KVClient, pattern string) []string {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	keys := keyProbe{kv: kv}
	meant, hasSlash := strings.CutPrefix(pattern, "/")
	if !hasSlash {
		meant = "/" + pattern
	}
	// A Range counts all of its keys, so those that are usually empty come first.
	suspect := base(meant) != "" && base(pattern) != "" && keys.under(ctx, base(meant)) && !keys.under(ctx, base(pattern))
	if !suspect && !hasSlash {
		suspect = keys.allBeginWithSlash(ctx)
	}
	switch {
	case keys.err != nil:
		return []string{fmt.Sprintf("the limit is set, but it is not known whether it matches a key (%s)", status.Convert(keys.err).Message())}
	case suspect:
		return []string{fmt.Sprintf("no key matches %q; did you mean %q?", pattern, meant)}
	}
	return nil
}

// keyProbe finds out whether ranges hold keys, and keeps its first error.
type keyProbe struct {
	kv  pb.KVClient
	err error
}

func (p *keyProbe) between(ctx context.Context, start, end string) bool {
	if p.err != nil {
		return false
	}
	var resp *pb.RangeResponse
	resp, p.err = p.kv.Range(ctx, &pb.RangeRequest{Key: []byte(start), RangeEnd: []byte(end), Limit: 1, KeysOnly: true})
	return len(resp.GetKvs()) > 0
}

func (p *keyProbe) under(ctx context.Context, prefix string) bool {
	return p.between(ctx, prefix, clientv3.GetPrefixRangeEnd(prefix))
}

// allBeginWithSlash reports whether there are keys, and all but the limits themselves begin with a slash.
func (p *keyProbe) allBeginWithSlash(ctx context.Context) bool {
	const unbounded = "\x00"
	return p.under(ctx, "/") &&
		!p.between(ctx, unbounded, "/") &&
		!p.between(ctx, clientv3.GetPrefixRangeEnd("/"), gateway.LimitsPrefix) &&
		!p.between(ctx, clientv3.GetPrefixRangeEnd(gateway.LimitsPrefix), unbounded)
}
