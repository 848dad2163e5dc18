package repository

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"braid/mvcc"
)

// restoreRange is an unbroken range of restore points.
type restoreRange struct {
	Timeline     int           `json:"timeline"`
	ClusterID    string        `json:"clusterID"`
	FromRevision mvcc.Revision `json:"fromRevision"`
	ToRevision   mvcc.Revision `json:"toRevision"`
	FromTime     time.Time     `json:"fromTime"`
	ToTime       time.Time     `json:"toTime"`
	// AfterHole says that revisions are missing between the timeline's previous range and this one.
	AfterHole bool         `json:"afterHole"`
	Fulls     []listedFull `json:"fullBackups"`
}

type listedFull struct {
	Revision mvcc.Revision `json:"revision"`
	Time     time.Time     `json:"time"`
	Keys     int64         `json:"keys"`
	Bytes    int64         `json:"bytes"`
}

// Listing is what a repository can restore.
type Listing struct {
	Ranges       []restoreRange `json:"ranges"`
	Pending      bool           `json:"awaitsFullBackup"`
	Encrypted    bool           `json:"encrypted"`
	UsersUnknown bool           `json:"usersUnknown"`
}

// List describes a catalog for "braid restore --list".
func (c *Catalog) List() Listing {
	ranges := []restoreRange{}
	for _, l := range c.Restorable() {
		// Rounded inwards, so that the printed times are valid targets.
		from, to := l.Fulls[0].Time.Add(time.Millisecond-1).Truncate(time.Millisecond), l.Through().Truncate(time.Millisecond)
		if from.After(to) {
			from = to
		}
		r := restoreRange{Timeline: l.Timeline, ClusterID: fmt.Sprintf("%x", l.Cluster), FromRevision: l.Fulls[0].Revision, ToRevision: l.Tip.Cursor.Revision,
			FromTime: from.UTC(), ToTime: to.UTC(), AfterHole: len(ranges) > 0 && ranges[len(ranges)-1].Timeline == l.Timeline}
		for _, f := range l.Fulls {
			r.Fulls = append(r.Fulls, listedFull{f.Revision, f.Time.UTC(), f.Keys, f.Bytes})
		}
		ranges = append(ranges, r)
	}
	pending := c.Last() == nil || len(c.Last().Fulls) == 0
	usersUnknown := !pending && c.Last().Tip.Users.Outdated
	return Listing{ranges, pending, len(c.Recipients) > 0, usersUnknown}
}

// Print writes the listing with a function that prints a table.
func (l Listing) Print(out io.Writer, table func(w io.Writer, heading string, rows [][]string) error) error {
	var rows, fulls [][]string
	for i, r := range l.Ranges {
		timeline := strconv.Itoa(r.Timeline)
		if r.AfterHole {
			rows = append(rows, []string{timeline, "(hole)", "", FormatTime(l.Ranges[i-1].ToTime), FormatTime(r.FromTime)})
		}
		rows = append(rows, []string{timeline, fmt.Sprintf("%d-%d", r.FromRevision, r.ToRevision), r.ClusterID, FormatTime(r.FromTime), FormatTime(r.ToTime)})
		for _, f := range r.Fulls {
			fulls = append(fulls, []string{timeline, fmt.Sprint(f.Revision), FormatTime(f.Time), fmt.Sprint(f.Keys), humanize.IBytes(uint64(f.Bytes))})
		}
	}
	var text strings.Builder
	if len(l.Ranges) > 0 {
		err := table(&text, "TIMELINE REVISIONS CLUSTER FROM TO", rows)
		text.WriteString("\nFull backups:\n")
		if err := errors.Join(err, table(&text, "TIMELINE REVISION COMPLETED KEYS SIZE", fulls)); err != nil {
			return err
		}
	}
	if l.Pending {
		text.WriteString("The newest revisions cannot be restored until a full backup is complete.\n")
	}
	if l.UsersUnknown {
		text.WriteString("The users of the newest revisions are unknown: the source changed them or denied the backup, which has not read them since.\n")
	}
	_, err := io.WriteString(out, text.String())
	return err
}
