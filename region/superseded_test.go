package region

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/region/regionpb"
)

// A transfer that times out can still succeed just after the old leader has proposed again. Those writes may be retried,
// but only once the new leader's entry is committed: until then a third replica could restore them (E6).
func TestSupersededWritesWereNotExecuted(t *testing.T) {
	l := newLone(t, func(c *Config) { c.Limits.PipelineCommandsMin = 1 })
	index := l.log.LastIndex() + 1
	writes := []*result{l.write(putTxn("b", "1")), l.write(putTxn("c", "1"))}
	if l.log.LastIndex() != index+1 {
		t.Fatalf("the log ends at %d, want %d", l.log.LastIndex(), index+1)
	}
	l.log.put(&raftpb.Entry{Term: new(uint64(7)), Index: &index})
	if l.follow(7, 2); writes[0].n+writes[1].n > 0 {
		t.Fatalf("responses before the commit: %v and %v", writes[0].err, writes[1].err)
	}
	l.commit(index)
	for i, w := range writes {
		if err, ok := errors.AsType[*regionpb.Error](w.err); w.n != 1 || !ok || !err.NotExecuted() {
			t.Errorf("write %d has %d responses: %v", i, w.n, w.err)
		}
	}
}
