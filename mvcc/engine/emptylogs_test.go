package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"
)

func TestOnlyEmptyLogsAreRemoved(t *testing.T) {
	for _, c := range []struct {
		name            string
		logged, crashed bool
		want            int
	}{{"closed", false, false, 0}, {"crashed", false, true, 0}, {"with a record", true, true, 1}} {
		t.Run(c.name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			db, err := pebble.Open("db", &pebble.Options{FS: fs, DisableWAL: !c.logged})
			succeeds(t, err)
			succeeds(t, db.Set([]byte("k"), nil, &pebble.WriteOptions{Sync: c.logged}))
			if c.crashed {
				fs = fs.CrashClone(vfs.CrashCloneCfg{})
			}
			succeeds(t, db.Close())
			count := func() int {
				logs, err := wal.Scan(wal.Dir{FS: fs, Dirname: "db"})
				succeeds(t, err)
				return len(logs)
			}

			before := count()
			succeeds(t, removeEmptyLogs(fs, "db"))
			if after := count(); before != 1 || after != c.want {
				t.Errorf("%d of %d logs remain, want %d of 1", after, before, c.want)
			}
		})
	}
}
