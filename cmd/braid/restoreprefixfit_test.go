package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// into returns the backup with another node as the destination of its restores.
func (b *backedUpNode) into(other *sharedNode) *backedUpNode {
	return &backedUpNode{other, b.dir, b.target}
}

func TestRestorePrefixRefusesALowerRevision(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/a/k", "then")
	b := s.backUp()
	var seen int64
	for range 10 {
		seen = s.put("/a/k", "later")
	}
	b.repository()

	const flags = "--prefix /a/ --accept-other-cluster"
	other := b.into(startSharedNode(t))
	for other.put("/b/k", "") < seen-1 { // above the target, and below what its clients have seen
	}
	other.refused(flags, fmt.Sprint("may have seen revision ", seen), "--accept-lower-revision")
	other.restore(flags+" --accept-lower-revision --dry-run", exitOK, "1 to create")

	other.put("/b/k", "")
	neighbour := other.Watch(t.Context(), "/b/k", clientv3.WithRev(seen))
	other.restore(flags+" --yes", exitOK, "restored and verified")
	for name, watch := range map[string]clientv3.WatchChan{"tenant": other.Watch(t.Context(), "/a/k", clientv3.WithRev(seen+1)), "neighbour": neighbour} {
		if resp := <-watch; len(resp.Events) != 1 {
			t.Errorf("the %s's watch got %+v", name, resp)
		}
	}
}

func TestRestorePrefixChecksRequestSizeFirst(t *testing.T) {
	t.Parallel()
	small := startSharedNode(t, "--max-request-bytes=9000")
	fits := 9000
	for ; ; fits-- {
		_, err := small.Put(t.Context(), "/x/k", strings.Repeat("x", fits))
		if !errors.Is(err, rpctypes.ErrRequestTooLarge) {
			small.ok(nil, err)
			break
		}
	}
	s := startSharedNode(t)
	for prefix, size := range map[string]int{"/a/": fits, "/b/": fits + 1, "/c/": 1 << 20} {
		s.put(prefix+"k", strings.Repeat("x", size))
		small.put(prefix+"new", "")
	}
	b := s.backUp().into(small)
	const flags = " --accept-other-cluster"
	b.refused("--prefix /b/"+flags, `"/b/k"`, "raise --max-request-bytes", "nothing was changed")
	b.refused("--prefix /c/"+flags, `"/c/k"`, "raise --max-request-bytes", "nothing was changed")
	b.restore("--prefix /a/ --yes"+flags, exitOK, "restored and verified")
}

func TestRestorePrefixChecksFreeSpaceFirst(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t, "--quota-backend-bytes=1000000")
	value := strings.Repeat("x", 100_000)
	for i := range 6 {
		s.put(fmt.Sprint("/a/", i), value)
	}
	s.put("/b/0", value)
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/", clientv3.WithPrefix()))
	s.put("/a/new", "")

	b.refused("--prefix /a/", "has room for", "nothing was changed")
	b.restore("--prefix /b/ --yes", exitOK, "restored and verified")
}
