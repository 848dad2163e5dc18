package limit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/gateway"
)

// Command is a subcommand of braid limit. A change needs root.
type Command func(context.Context, *grpc.ClientConn) (Listing, error)

// change changes one limit. A nil value stays as it is, and zero is removed.
type change struct {
	pattern string
	values  [3]*int64
}

// Set checks a pattern and the flags that were given, by name.
func Set(pattern string, flags map[string]string) (Command, error) {
	c := change{pattern: pattern}
	if err := checkPattern(pattern); err != nil {
		return nil, fmt.Errorf("%q: %w", pattern, err)
	}
	for i, f := range [...]struct {
		name  string
		parse func(string) (int64, error)
		max   int64
	}{{"size", notation.ParseSize, math.MaxInt64}, {"rate", parseRate, math.MaxInt64}, {"weight", notation.ParseInt, weightMax}} {
		if text, given := flags[f.name]; text == "none" {
			c.values[i] = new(int64)
		} else if given {
			n, err := f.parse(text)
			if err == nil && n < 1 {
				err = errors.New("must be positive, or none to remove it")
			} else if err == nil && n > f.max {
				err = fmt.Errorf("must be at most %d", f.max)
			}
			if c.values[i] = &n; err != nil {
				return nil, fmt.Errorf("--%s %q: %w", f.name, text, err)
			}
		}
	}
	if c.values == [3]*int64{} {
		return nil, errors.New("give --size, --rate or --weight")
	}
	return c.apply, nil
}

// parseRate also accepts the form that a listing has.
func parseRate(text string) (int64, error) {
	return notation.ParseInt(strings.TrimSuffix(strings.TrimSpace(text), "/s"))
}

// Listing is the result of each command.
type Listing struct {
	Limits   []*limitpb.Limit  `json:"limits"`
	Ignored  []string          `json:"ignored,omitempty"`
	Warnings []string          `json:"warnings,omitempty"`
	Tenants  []*limitpb.Tenant `json:"tenants,omitempty"`
}

// List returns all limits.
func List(ctx context.Context, conn *grpc.ClientConn) (Listing, error) {
	return listPrefix(ctx, conn, "")
}

// ListOf lists the limits that apply to keys with a prefix.
func ListOf(prefix string) Command {
	return func(ctx context.Context, conn *grpc.ClientConn) (Listing, error) {
		l, err := listPrefix(ctx, conn, prefix)
		return l, usage.ExplainDenial(err)
	}
}

func listPrefix(ctx context.Context, conn *grpc.ClientConn, prefix string) (Listing, error) {
	r, err := limitpb.NewLimitsClient(conn).List(ctx, &limitpb.ListRequest{Prefix: []byte(prefix)})
	if err == nil {
		restrict(r, prefix) // release 0.9 ignores the prefix
	}
	for _, l := range r.GetLimits() { // the names stay escaped, as those of braid usage
		if u := l.Usage; u != nil {
			bare := make(map[string]int64, len(u.Full))
			for name, live := range u.Full {
				bare[strings.TrimSuffix(strings.TrimPrefix(name, `"`), `"`)] = live
			}
			u.Full, u.Base = bare, nil
		}
	}
	return Listing{append([]*limitpb.Limit{}, r.GetLimits()...), r.GetIgnored(), r.GetWarnings(), r.GetTenants()}, err
}

// apply returns the changed limit. It replaces a malformed value.
func (c change) apply(ctx context.Context, conn *grpc.ClientConn) (Listing, error) {
	kv, key := pb.NewKVClient(conn), []byte(gateway.LimitsPrefix+c.pattern)
	all, err := List(ctx, conn)
	for err == nil {
		var got *pb.RangeResponse
		if got, err = kv.Range(ctx, &pb.RangeRequest{Key: key}); err != nil {
			break
		}
		old := cmp.Or(got.Kvs...)
		v, _ := parseValues(old.GetValue())
		for i, field := range [...]*int64{&v.Size, &v.Rate, &v.Weight} {
			*field = *cmp.Or(c.values[i], field)
		}
		if max(v.Size, v.Rate, v.Weight) == 0 {
			return all, errors.New("the limit would have no value; use braid limit remove")
		} else if old == nil && len(all.Limits)+len(all.Ignored) >= limitsMax {
			return all, fmt.Errorf("there may be at most %d limits", limitsMax)
		}
		value, _ := json.Marshal(v) // three numbers
		var resp *pb.TxnResponse
		if resp, err = kv.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: old.GetModRevision()}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}},
		}); resp.GetSucceeded() {
			warnings := slices.Concat(all.Warnings, missingUnit(c.values[0]), c.exceeded(ctx, conn))
			if old == nil {
				warnings = append(warnings, wrongSlash(ctx, kv, c.pattern)...)
			}
			return Listing{Limits: []*limitpb.Limit{{Pattern: c.pattern, Values: v}}, Warnings: warnings}, nil
		}
	}
	return all, err
}

// measureMax is how long set waits for the scan of a new quota. It is below the default --command-timeout.
const measureMax = 3 * time.Second

// exceeded returns warnings about the prefixes that are already beyond the quota which the change has set.
func (c change) exceeded(ctx context.Context, conn *grpc.ClientConn) (warnings []string) {
	if size := c.values[0]; size == nil || *size == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, measureMax)
	defer cancel()
	u, err := limitpb.NewLimitsClient(conn).Measure(ctx, &limitpb.MeasureRequest{Pattern: c.pattern})
	if err != nil {
		return []string{fmt.Sprintf("the quota is set, but it is not known yet whether a prefix exceeds it (%s); braid limit list will show that", status.Convert(err).Message())}
	}
	for _, name := range slices.Sorted(maps.Keys(u.Full)) {
		warnings = append(warnings, fmt.Sprintf("%s already holds %s, so it refuses new keys until it is below the quota", name, humanize.IBytes(uint64(u.Full[name]))))
	}
	return warnings
}

// Remove deletes a limit, and returns the others. A malformed one may be named in quotes, as a listing shows it.
func Remove(pattern string) Command {
	if unquoted, err := strconv.Unquote(pattern); err == nil {
		pattern = unquoted
	}
	return func(ctx context.Context, conn *grpc.ClientConn) (Listing, error) {
		if _, err := List(ctx, conn); err != nil { // fails on etcd, before anything has changed
			return Listing{}, err
		}
		resp, err := pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(gateway.LimitsPrefix + pattern)})
		if err != nil || resp.Deleted == 0 {
			return Listing{}, cmp.Or(err, fmt.Errorf("there is no limit %q; braid limit list shows them", pattern))
		}
		return List(ctx, conn)
	}
}

// Quotas returns a function that finds a key's quota as the nodes do, or nil if no limit sets a size. The function
// returns a size of zero for a key without a quota.
func (l Listing) Quotas() func(key []byte) (prefix, pattern string, size int64) {
	quotas := quotaTable(l.Limits)
	if len(quotas) == 0 {
		return nil
	}
	return func(key []byte) (string, string, int64) {
		m := quotas.match(key).size
		if m.rule == nil {
			return "", "", 0
		}
		return string(m.prefix), m.Pattern, m.Values.Size
	}
}

// Notes returns the lines for standard error.
func (l Listing) Notes() (text string) {
	for _, w := range l.Warnings {
		text += "warning: " + w + "\n"
	}
	for _, ignored := range l.Ignored {
		text += "warning: ignored limit " + ignored + "\n"
	}
	return text
}

// tenantsShownMax fits on a terminal.
const tenantsShownMax = 20

// TenantLines describes the tenants. The lines go to standard error, because scripts read the table by its lines.
func (l Listing) TenantLines() (text string) {
	for i, t := range l.Tenants {
		if i == tenantsShownMax {
			return text + fmt.Sprintf("and %d more tenants, which -o json lists\n", len(l.Tenants)-i)
		}
		text += "tenant " + t.Describe() + "\n"
	}
	return text
}

// Heading names the columns of Rows.
const Heading = "PATTERN SIZE RATE WEIGHT USED FULL"

// Rows returns one row for each limit.
func (l Listing) Rows() (rows [][]string) {
	or := func(set bool, text string) string { return map[bool]string{true: text, false: "-"}[set] }
	for _, limit := range l.Limits {
		v, u := limit.Values, limit.Usage
		used, full := humanize.IBytes(uint64(u.GetLargest())), slices.Sorted(maps.Keys(u.GetFull()))
		for i, name := range full {
			full[i] = `"` + name + `"`
		}
		if u.GetPartial() {
			used = "at least " + used
		}
		if len(full) > 3 {
			full = append(full[:2], fmt.Sprintf("and %d more", len(full)-2))
		}
		rows = append(rows, []string{
			limit.Pattern, or(v.Size > 0, humanize.IBytes(uint64(v.Size))), or(v.Rate > 0, fmt.Sprint(v.Rate, "/s")), or(v.Weight > 0, fmt.Sprint(v.Weight)),
			or(u != nil, used), or(len(full) > 0, strings.Join(full, " ")),
		})
	}
	return rows
}
