// Package repository is the store of a continuous backup: full backups, the log of changes between them, and a
// checkpoint that lists both. The format and its rules are in docs/design/repository.md.
//
// A Builder encodes changes as updates, one Writer commits them, and any number of Readers restore from them.
package repository

import (
	"fmt"
	"slices"
	"time"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/changes"
	"braid/gateway/auth"
	"braid/mvcc"
)

// Position numbers the entries of all logs of a repository, from 1. An entry is a revision, or a change of leases or
// users. Its position never changes.
type Position int64

// ID names a part or a full backup. It is the sequence number of its writer's first checkpoint and a counter, so it
// is never used twice, and later IDs sort higher. The counter starts at random, so other repositories do not use it.
type ID string

func newID(epoch, n uint64) ID { return ID(fmt.Sprintf("%012d-%012d", epoch, n)) }

const (
	checkpointsDir = "checkpoints/"
	logDir         = "log/"
	fullDir        = "full/"
)

// partName spreads parts over directories of at most a thousand.
func partName(id ID) string { return logDir + string(id[:max(len(id)-3, 0)]+"/"+id) }

// Catalog is the content of a checkpoint.
type Catalog struct {
	Identity
	// Writer is a random name, which tells two writers' checkpoints of one sequence number apart.
	Writer string `json:"writer"`
	// Recipients are the public keys that the data is encrypted to.
	Recipients []string `json:"recipients,omitempty"`
	// Logs are oldest first, and only the last grows.
	Logs []Log `json:"logs"`
}

// Log is an unbroken run of one cluster's revisions. Between two logs of a timeline is a hole.
type Log struct {
	Origin
	// Start is the position of its first entry, which retention may have removed.
	Start Position `json:"start"`
	// Fulls are oldest first. Without one, nothing of the log can be restored.
	Fulls []Full `json:"fulls"`
	Parts []Part `json:"parts"`
	Tip   Tip    `json:"tip"`
}

// Origin names a history. A cluster that was restored continues on another timeline.
type Origin struct {
	Timeline int    `json:"timeline"`
	Cluster  uint64 `json:"cluster,string"`
}

// Tip is the end of a log.
type Tip struct {
	// Position and Time are those of the last entry.
	Position Position       `json:"position"`
	Time     time.Time      `json:"time"`
	Cursor   changes.Cursor `json:"cursor"`
	Auth     auth.State     `json:"auth"`
	Users    UsersCheck     `json:"users,omitzero"`
	// Current is when the source last had no newer revision.
	Current time.Time `json:"current"`
}

// Full is a full backup within a log.
type Full struct {
	ID       ID            `json:"id"`
	Revision mvcc.Revision `json:"revision"`
	// Began is the log's end when the backup started. Its leases and users are too new for an earlier position.
	Began Position `json:"began"`
	// Added and Time are those of the entry that marks its completion.
	Added   Position  `json:"added"`
	Time    time.Time `json:"time"`
	Keys    int64     `json:"keys"`
	Bytes   int64     `json:"bytes"`
	Objects int       `json:"objects"`
}

// DescribeFull returns the record of a backup that was started when its log ended at a position.
func DescribeFull(id ID, m *backup.Manifest, began Position) Full {
	const others = 3 // the manifest, the leases and the users
	keys, size := m.Size()
	return Full{ID: id, Revision: mvcc.Revision(m.Revision), Began: began, Keys: keys, Bytes: size, Objects: len(m.Ranges) + others}
}

// Part is an object with consecutive entries: either segments, or an index of other parts.
type Part struct {
	ID     ID     `json:"id"`
	SHA256 string `json:"sha256"`
	Bytes  int64  `json:"bytes"`
	Index  bool   `json:"index,omitempty"`
	// Level counts the merges that led to it.
	Level int `json:"level,omitempty"`
	Span
}

// Span describes consecutive entries.
type Span struct {
	First Position `json:"first"`
	Last  Position `json:"last"`
	// Revision is the source's revision after the last.
	Revision mvcc.Revision `json:"revision"`
	// Earliest and Latest enclose their times and that of the entry before them, in Unix nanoseconds.
	Earliest int64 `json:"earliest"`
	Latest   int64 `json:"latest"`
}

// extend adds the entries that follow s, which may be empty.
func (s *Span) extend(next Span) {
	if s.First == 0 {
		*s = next
		return
	}
	s.Last, s.Revision, s.Earliest, s.Latest = next.Last, next.Revision, min(s.Earliest, next.Earliest), max(s.Latest, next.Latest)
}

// Last returns the log that grows, or nil.
func (c *Catalog) Last() *Log {
	if len(c.Logs) == 0 {
		return nil
	}
	return &c.Logs[len(c.Logs)-1]
}

// Restorable returns the logs that have a full backup.
func (c *Catalog) Restorable() []Log {
	return slices.DeleteFunc(slices.Clone(c.Logs), func(l Log) bool { return len(l.Fulls) == 0 })
}

// Newest returns the highest revision on any timeline.
func (c *Catalog) Newest() (rev mvcc.Revision) {
	for _, l := range c.Logs {
		rev = max(rev, l.Tip.Cursor.Revision)
	}
	return rev
}

func (c *Catalog) log(start Position) *Log {
	for i := range c.Logs {
		if c.Logs[i].Start == start {
			return &c.Logs[i]
		}
	}
	return nil
}

func (c *Catalog) clone() *Catalog {
	next := *c
	next.Logs = slices.Clone(c.Logs)
	for i := range next.Logs {
		l := &next.Logs[i]
		l.Fulls, l.Parts = slices.Clone(l.Fulls), slices.Clone(l.Parts)
	}
	return &next
}

// Through returns the last time at which the log knows the source's state.
func (l *Log) Through() time.Time {
	if l.Tip.Time.After(l.Tip.Current) {
		return l.Tip.Time
	}
	return l.Tip.Current
}
