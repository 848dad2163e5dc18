// Package orderlogtest reads the record of the committed order, for tests.
package orderlogtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// Read is List for a record that nobody is writing.
func Read(t *testing.T, dataDir string) string {
	t.Helper()
	list, err := List(dataDir)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// List returns the entries of the record below a node's data directory: "1 put a; 2 del b del c; 3 compact 7; ".
// It may fail while the node is in the middle of a write.
func List(dataDir string) (string, error) {
	w, err := wal.OpenForRead(zap.NewNop(), filepath.Join(dataDir, "member", "wal"), &walpb.Snapshot{Index: new(uint64(0)), Term: new(uint64(0))})
	if err != nil {
		return "", err
	}
	defer w.Close() // its error means nothing: a reader has no directory to close
	_, _, entries, err := w.ReadAll()
	if err != nil {
		return "", err
	}
	var out strings.Builder
	for _, e := range entries {
		var r pb.InternalRaftRequest
		if err := proto.Unmarshal(e.Data, &r); err != nil {
			return "", err
		}
		fmt.Fprintf(&out, "%d", e.GetIndex())
		switch {
		case r.Put != nil:
			fmt.Fprintf(&out, " put %s", r.Put.Key)
		case r.DeleteRange != nil:
			fmt.Fprintf(&out, " del %s", r.DeleteRange.Key)
		case r.LeaseGrant != nil:
			fmt.Fprintf(&out, " grant %d", r.LeaseGrant.ID)
		case r.LeaseRevoke != nil:
			fmt.Fprintf(&out, " revoke %d", r.LeaseRevoke.ID)
		case r.Compaction != nil:
			fmt.Fprintf(&out, " compact %d", r.Compaction.Revision)
		}
		for _, op := range r.GetTxn().GetSuccess() {
			if p := op.GetRequestPut(); p != nil {
				fmt.Fprintf(&out, " put %s", p.Key)
			} else {
				fmt.Fprintf(&out, " del %s", op.GetRequestDeleteRange().GetKey())
			}
		}
		out.WriteString("; ")
	}
	return out.String(), nil
}
