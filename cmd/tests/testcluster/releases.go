package testcluster

import (
	"iter"
	"testing"

	"braid/cmd/tests/etcdbin"
)

// Releases yields the releases from an index of etcdbin.Releases on, with their indexes. With -short it yields only the
// previous release, because each one takes minutes to build.
func Releases(t *testing.T, first int) iter.Seq2[int, etcdbin.Release] {
	t.Helper()
	all := Value(etcdbin.Releases())(t)
	if testing.Short() {
		first = len(all) - 1
	}
	return func(yield func(int, etcdbin.Release) bool) {
		for i := first; i < len(all); i++ {
			if !yield(i, all[i]) {
				return
			}
		}
	}
}

// OldRelease returns the binary of the release at an index of etcdbin.Releases. With -short it skips the test instead.
func OldRelease(t *testing.T, index int) string {
	t.Helper()
	if testing.Short() {
		t.Skip("builds an old release")
	}
	return Value(Value(etcdbin.Releases())(t)[index].Binary())(t)
}
