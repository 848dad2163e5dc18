package randomhistory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// Record reads a store that is not changing. Keys are read serializably, so give it a client of
// one member that has caught up.
func Record(ctx context.Context, c *clientv3.Client) (Recording, error) {
	return record(ctx, c, false)
}

// RecordKeys is Record without leases and users.
func RecordKeys(ctx context.Context, c *clientv3.Client) (Recording, error) {
	return record(ctx, c, true)
}

// Await waits until a store has want's revision, compaction revision, leases and users, and then
// compares the history once: a wrong revision must not get the time to become right.
func Await(ctx context.Context, want Recording, c *clientv3.Client) error {
	var got Recording
	var last error
	if err := proc.Poll(ctx, 50*time.Millisecond, func() (bool, error) {
		var err error
		if got, err = readHead(ctx, c, want.KeysOnly, want.noTTLs); err == nil {
			err = diffHead(want, got)
		}
		if ctx.Err() == nil {
			last = err
		}
		return err == nil, nil
	}); err != nil {
		return errors.Join(last, err)
	}
	if err := got.readHistory(ctx, c); err != nil {
		return err
	}
	return Diff(want, got)
}

func record(ctx context.Context, c *clientv3.Client, keysOnly bool) (Recording, error) {
	r, err := readHead(ctx, c, keysOnly, false)
	if err == nil {
		err = r.readHistory(ctx, c)
	}
	return r, err
}

func readHead(ctx context.Context, c *clientv3.Client, keysOnly, noTTLs bool) (r Recording, err error) {
	resp, err := c.Get(ctx, "a", clientv3.WithSerializable())
	if err != nil {
		return r, fmt.Errorf("failed to read the revision: %w", err)
	}
	r = Recording{Revision: resp.Header.Revision, Oldest: 1, KeysOnly: keysOnly}
	for readable := r.Revision; r.Oldest < readable; {
		middle := (r.Oldest + readable) / 2
		switch _, err := c.Get(ctx, "a", clientv3.WithSerializable(), clientv3.WithRev(middle)); {
		case err == nil:
			readable = middle
		case errors.Is(err, rpctypes.ErrCompacted):
			r.Oldest = middle + 1
		default:
			return r, fmt.Errorf("failed to read revision %d: %w", middle, err)
		}
	}
	if keysOnly {
		return r, nil
	}
	if r.Leases, err = readLeases(ctx, c, noTTLs); err != nil {
		return r, fmt.Errorf("failed to read the leases: %w", err)
	}
	if r.Auth, err = readAuth(ctx, c); err != nil {
		return r, fmt.Errorf("failed to read the users: %w", err)
	}
	return r, nil
}

func (r *Recording) readHistory(ctx context.Context, c *clientv3.Client) (err error) {
	r.Ranges = map[int64][]string{}
	for rev := r.Oldest; rev <= r.Revision; rev++ {
		if r.Ranges[rev], err = readRanges(ctx, c, rev); err != nil {
			return fmt.Errorf("failed to read revision %d: %w", rev, err)
		}
	}
	if err := r.readEvents(ctx, c); err != nil {
		return fmt.Errorf("failed to watch from revision %d: %w", r.EventsFrom, err)
	}
	return nil
}

// readRanges also asks for a count, which a store may answer without reading the keys.
func readRanges(ctx context.Context, c *clientv3.Client, rev int64) ([]string, error) {
	all, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev), clientv3.WithSerializable())
	if err != nil {
		return nil, err
	}
	some, err := c.Get(ctx, "b", clientv3.WithRange("j"), clientv3.WithCountOnly(), clientv3.WithRev(rev), clientv3.WithSerializable())
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, kv := range all.Kvs {
		lines = append(lines, describe(kv))
	}
	return append(lines, fmt.Sprintf("count %d, and %d from b to j", all.Count, some.Count)), nil
}

func (r *Recording) readEvents(ctx context.Context, c *clientv3.Client) error {
	r.Events, r.EventsFrom = map[int64][]string{}, r.Oldest
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A watcher of its own has a stream of its own, and so a current token.
	watcher := clientv3.NewWatcher(c)
	defer watcher.Close()
	watch := watcher.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(r.Oldest), clientv3.WithPrevKV(), clientv3.WithFragment())
	// Revision 1 and a raised revision have no events; only progress shows that nothing is to come.
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for seen := int64(0); seen < r.Revision; {
		select {
		case <-tick.C:
			if err := watcher.RequestProgress(ctx); err != nil {
				return err
			}
		case resp, ok := <-watch:
			// A copy that may lack deletions of its oldest revision must not deliver the rest of it.
			if r.EventsFrom == r.Oldest && resp.CompactRevision == r.Oldest+1 {
				r.EventsFrom, seen = r.Oldest+1, r.Oldest
				watch = watcher.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(r.EventsFrom), clientv3.WithPrevKV(), clientv3.WithFragment())
				continue
			}
			if !ok || resp.Err() != nil {
				return errors.Join(fmt.Errorf("the watch ended after revision %d", seen), resp.Err(), ctx.Err())
			}
			if resp.IsProgressNotify() {
				seen = max(seen, resp.Header.Revision)
			}
			for i, e := range resp.Events {
				rev := e.Kv.ModRevision
				if rev < seen || rev == seen && i == 0 {
					return fmt.Errorf("an event of revision %d arrived after revision %d", rev, seen)
				}
				seen = rev
				if !changedAgain(e.Kv, resp.Events[i+1:]) {
					r.Events[rev] = append(r.Events[rev], fmt.Sprintf("%s %s, before: %s", e.Type, describe(e.Kv), describe(e.PrevKv)))
				}
			}
		}
	}
	return nil
}

func changedAgain(kv *mvccpb.KeyValue, later []*clientv3.Event) bool {
	for _, e := range later {
		if e.Kv.ModRevision != kv.ModRevision {
			break
		}
		if bytes.Equal(e.Kv.Key, kv.Key) {
			return true
		}
	}
	return false
}

func readLeases(ctx context.Context, c *clientv3.Client, noTTLs bool) ([]string, error) {
	list, err := c.Leases(ctx)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, l := range list.Leases {
		if noTTLs {
			lines = append(lines, fmt.Sprint("lease ", l.ID))
			continue
		}
		resp, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		if err != nil {
			return nil, err
		}
		slices.SortFunc(resp.Keys, bytes.Compare)
		lines = append(lines, fmt.Sprintf("lease %d granted for %d s with keys %q", l.ID, resp.GrantedTTL, resp.Keys))
	}
	slices.Sort(lines)
	return lines, nil
}

func readAuth(ctx context.Context, c *clientv3.Client) ([]string, error) {
	state, err := c.AuthStatus(ctx)
	if err != nil {
		return nil, err
	}
	userList, err := c.UserList(ctx)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, name := range userList.Users {
		user, err := c.UserGet(ctx, name)
		if err != nil {
			return nil, err
		}
		lines = append(lines, fmt.Sprintf("user %q with roles %q", name, user.Roles))
		if !state.Enabled || !slices.Contains(users, name) {
			continue
		}
		for _, password := range passwords {
			_, err := c.Authenticate(ctx, name, password)
			if except(err, rpctypes.ErrAuthFailed) != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("login of %q with %q: %t", name, password, err == nil))
		}
	}
	roleList, err := c.RoleList(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range roleList.Roles {
		role, err := c.RoleGet(ctx, name)
		if err != nil {
			return nil, err
		}
		lines = append(lines, fmt.Sprintf("role %q", name))
		for _, p := range role.Perm {
			lines = append(lines, fmt.Sprintf("role %q may %s from %q to %q", name, p.PermType, p.Key, p.RangeEnd))
		}
	}
	return append(lines, fmt.Sprintf("enabled %t at auth revision %d", state.Enabled, state.AuthRevision)), nil
}
