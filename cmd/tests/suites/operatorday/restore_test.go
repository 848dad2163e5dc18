package operatorday

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// What a restore prints when it cannot know something.
var (
	assumedTTLs  = regexp.MustCompile(`the TTL of (\d+) leases? is unknown`)
	assumedUsers = regexp.MustCompile(`users at the target`)
)

const acceptUnknownUsers = "--accept-unknown-users"

// restored is a node that runs on a restore.
type restored struct {
	cluster
	client *clientv3.Client
	report string
	// accepted says that the restore refused at first, because it could not know the users.
	accepted bool
}

func (d *day) restore(rev int64, flags ...string) restored {
	d.t.Helper()
	r := restored{cluster: newCluster(d.t, fmt.Sprint("restore of revision ", rev), d.braid, 1)}
	args := append([]string{"restore", d.backup.repository(), fmt.Sprint("--to-revision=", rev), "--data-dir=" + r.Nodes[0].DataDir()}, flags...)
	cmd := d.command(args...)
	if r.accepted = cmd.Wait() != 0 && strings.Contains(cmd.Output(), acceptUnknownUsers); r.accepted {
		cmd = d.command(append(args, acceptUnknownUsers)...)
	}
	r.report = cmd.Text() + cmd.Stderr()
	r.StartNodes(r.Nodes...)
	r.client = r.Dial(r.Nodes...)
	return r
}

func (r restored) remove() {
	r.client.Close()
	r.stop(true, r.Nodes...)
	tc.Must(r.T, os.RemoveAll(r.Nodes[0].DataDir()))
}

// checkRestores checks the keys of every listed revision, as the history of a restore. It then restores single points,
// which alone shows their leases and users.
func (d *day) checkRestores() {
	t, source := d.t, d.source
	d.command("backup", d.backup.repository(), "--verify").Succeeds()
	ranges, err := d.backup.list()
	tc.Must(t, err)
	for _, listed := range ranges {
		from, to := listed.FromRevision, listed.ToRevision
		r := d.restore(to, "--keep-revision", fmt.Sprint("--from-full=", from))
		tc.Must(t, source.checkKeys(bounds.Context(t), r.client, from, from))
		tc.Must(t, source.checkEvents(bounds.Context(t), r.client, from+1, to))
		tc.Must(t, source.checkKeys(bounds.Context(t), r.client, 0, to))
		r.remove()
	}

	revisions := slices.Sorted(maps.Keys(d.backup.listed))
	if *points > 0 {
		d.rng.Shuffle(len(revisions), func(i, j int) { revisions[i], revisions[j] = revisions[j], revisions[i] })
		revisions = append(revisions[:min(*points, len(revisions))], slices.DeleteFunc(d.risky, func(rev int64) bool { return !d.backup.listed[rev] })...)
		slices.Sort(revisions)
	}
	revisions = slices.Compact(revisions)
	for _, rev := range revisions {
		d.checkPoint(rev)
	}
	t.Logf("%d of %d revisions are listed in %d ranges, and %d were restored one by one", len(d.backup.listed), source.revision(), len(ranges), len(revisions))
}

func (d *day) checkPoint(rev int64) {
	t, source, ctx := d.t, d.source, bounds.Context(d.t)
	r := d.restore(rev)
	defer r.remove()
	fail := func(format string, args ...any) {
		t.Helper()
		t.Errorf("revision %d: %s\nthe restore printed:\n%s", rev, fmt.Sprintf(format, args...), r.report)
	}
	if err := source.checkKeys(ctx, r.client, 0, rev); err != nil {
		fail("%v", err)
	}

	wrongTTL, err := source.checkLeases(ctx, r.client, rev)
	reported := 0
	if match := assumedTTLs.FindStringSubmatch(r.report); match != nil && err == nil {
		reported, err = strconv.Atoi(match[1])
	}
	switch i := slices.IndexFunc(wrongTTL, func(id clientv3.LeaseID) bool { return !source.revoked[id] }); {
	case err != nil:
		fail("%v", err)
	case len(wrongTTL) != reported:
		fail("%d leases have another TTL, and %d were reported", len(wrongTTL), reported)
	case i >= 0:
		fail("lease %d has another TTL, although the source still has it", wrongTTL[i])
	}

	admitted := newProber(t, r.Nodes[0].Endpoint()).admitted()
	has := func(states []access) bool {
		return slices.ContainsFunc(states, func(a access) bool { return slices.Equal(a.admitted(), admitted) })
	}
	switch said := assumedUsers.MatchString(r.report); {
	case has(source.access[rev]):
	case !said:
		fail("the restore admits %q without a word, and the source had %+v", admitted, source.access[rev])
	case !r.accepted && !slices.ContainsFunc(source.access[rev:], has):
		fail("the restore admits %q, as the source did not at this or any later revision", admitted)
	}

	if resp, err := r.client.Put(ctx, "/restored", ""); err != nil {
		fail("failed to write: %v", err)
	} else if resp.Header.Revision <= source.revision() {
		fail("a write has revision %d, and clients have seen %d", resp.Header.Revision, source.revision())
	}
}
