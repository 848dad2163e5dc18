package applications

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// A backlog's keys rotate through the regions that backlogBoundaries define.
const backlogPrefix = "backlog/"

var backlogBoundaries = []string{backlogPrefix + "1", backlogPrefix + "2"}

// putBacklog writes one value per revision, and returns the revisions. The count must stay below 1,000: etcd divides a
// longer backlog into responses whose headers are ahead of their events, and the control would lose events.
func putBacklog(t *testing.T, kv clientv3.KV, count, valueBytes int) (revisions []int64) {
	t.Helper()
	for i := range count {
		key := fmt.Sprintf("%s%d/%03d", backlogPrefix, i%(len(backlogBoundaries)+1), i)
		resp := tc.Value(kv.Put(bounds.Context(t), key, strings.Repeat("v", valueBytes)))(t)
		revisions = append(revisions, resp.Header.Revision)
	}
	return revisions
}

// putLast writes a key that a watch of the backlog gets even if it has skipped events, and returns its revision.
func putLast(t *testing.T, kv clientv3.KV) int64 {
	t.Helper()
	return tc.Value(kv.Put(bounds.Context(t), backlogPrefix+"last", ""))(t).Header.Revision
}

func checkRevisions(t *testing.T, who string, events []tc.Event, want []int64) {
	t.Helper()
	var got []int64
	for _, e := range events {
		got = append(got, e.Rev)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s got %d of %d events, with the revisions %v", who, len(got), len(want), got)
	}
}
