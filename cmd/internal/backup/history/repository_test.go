package history

import (
	"io"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/keyset"
	"braid/gateway/auth"
	"braid/mvcc"
)

func TestRepositoryWithAHoleAndTimelines(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := func(minute int) time.Time { return time.Date(2030, 1, 1, 0, minute, 0, 0, time.UTC) }
	put := func(n mvcc.Revision, minute int) *changes.Revision {
		return &changes.Revision{Number: n, Seen: at(minute), Versions: []mvcc.Version{{Key: []byte("k"), Create: 2, Mod: n, Version: 1}}}
	}
	store := &objstoretest.Memory{}
	w, err := repository.Claim(t.Context(), store, repository.WriterOptions{})
	must(err)
	var end repository.Position
	for _, log := range []struct {
		timeline  int
		revisions []*changes.Revision
	}{{1, []*changes.Revision{put(2, 0), put(3, 5)}}, {1, []*changes.Revision{put(9, 10)}}, {2, []*changes.Revision{put(3, 20)}}} {
		b := repository.BeginLog(repository.Origin{Timeline: log.timeline, Cluster: 7}, end, log.revisions[0], log.revisions[0].Cursor(), auth.State{})
		for _, r := range log.revisions[1:] {
			b.Revision(r)
		}
		u, err := b.Seal(objstore.Keys{})
		must(err)
		must(w.Append(t.Context(), []repository.Update{u}))
		end = u.Tip.Position
	}
	r, err := repository.Open(t.Context(), store, objstore.Keys{})
	must(err)
	list := func(window repository.Window) (table, notes string) {
		var out, log strings.Builder
		must(FromRepository(t.Context(), r, Options{Keys: keyset.Set{Keys: [][]byte{[]byte("k")}}, Window: window, Out: &out, Log: &log,
			Progress: func(io.Writer, string) (func(int64, int64), func()) { return func(int64, int64) {}, func() {} }}))
		return out.String(), log.String()
	}

	table, notes := list(repository.Window{})
	if want := `REVISION    TIMELINE  TIME                      CHANGE  VERSION  KEY
2           1         2030-01-01T00:00:00.000Z  put     1        "k"
3           1         2030-01-01T00:05:00.000Z  put     1        "k"
9           1         2030-01-01T00:10:00.000Z  put     1        "k"
3           2         2030-01-01T00:20:00.000Z  put     1        "k"
`; table != want {
		t.Errorf("got\n%s", table)
	}
	if strings.Count(notes, "warning") != 2 || !strings.Contains(notes, "after revision 3 are missing") || !strings.Contains(notes, "too late, first that of revision 3") {
		t.Errorf("want warnings of the hole and of the pause:\n%s", notes)
	}
	if table, notes := list(repository.Window{Since: at(11)}); strings.Count(table, "put") != 1 || strings.Contains(notes, "warning") {
		t.Errorf("after both:\n%s%s", table, notes)
	}
}
