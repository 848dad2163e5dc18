package testcluster

import (
	"testing"

	"braid/cmd/tests/etcdbin"
)

// ExactBumper returns the last release whose "restore --bump-revision" can skip revisions without a compaction. Clusters
// that it has restored may be sources of backups and standbys.
func ExactBumper(t *testing.T) string {
	t.Helper()
	return Value(Value(etcdbin.FindRelease("0.9"))(t).Binary())(t)
}
