package history

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/keyset"
	"braid/mvcc"
)

// Change is a put or a deletion as JSON has it. Key has Go's escapes. Only a repository has timelines and times.
type Change struct {
	Revision mvcc.Revision `json:"revision"`
	Timeline int           `json:"timeline,omitempty"`
	Time     time.Time     `json:"time,omitzero"`
	Type     string        `json:"type"`
	Key      string        `json:"key"`
	Version  int64         `json:"version,omitempty"`
	Lease    string        `json:"leaseHex,omitempty"`
	Value    []byte        `json:"value,omitzero"`
}

// Range is an unbroken log of a repository, or the revisions that were read from a cluster.
type Range struct {
	Timeline     int           `json:"timeline,omitempty"`
	FromRevision mvcc.Revision `json:"fromRevision,omitempty"`
	ToRevision   mvcc.Revision `json:"toRevision"`
	FromTime     time.Time     `json:"fromTime,omitzero"`
	ToTime       time.Time     `json:"toTime,omitzero"`
}

const flushBytes = 32 << 10

// printer writes changes as they come, so its columns have fixed widths.
type printer struct {
	*Options
	times, timelines bool // the table has these columns
	clearProgress    func()

	text  bytes.Buffer // whole lines, so that they do not mix with the progress on a terminal
	count int64
}

func (p *printer) print(v *mvcc.Version, timeline int, seen time.Time) error {
	c := Change{Revision: v.Mod, Timeline: timeline, Time: seen.UTC(), Type: "delete", Key: keyset.Escape(v.Key), Version: v.Version}
	if !v.Tombstone() {
		c.Type = "put"
	}
	if v.Lease != 0 {
		c.Lease = fmt.Sprintf("%x", uint64(v.Lease))
	}
	if p.Values && !v.Tombstone() {
		c.Value = append([]byte{}, v.Value...) // not nil, even if it is empty
	}
	if !p.JSON {
		p.addRow(c)
	} else if err := p.addJSON(c); err != nil {
		return err
	}
	p.count++
	if p.text.Len() < flushBytes {
		return nil
	}
	return p.flush()
}

func (p *printer) addJSON(c Change) error {
	if p.count == 0 {
		p.text.WriteString("{\"changes\": [\n ")
	} else {
		p.text.WriteByte(',')
	}
	return json.NewEncoder(&p.text).Encode(c)
}

func (p *printer) addRow(c Change) {
	if p.count == 0 {
		p.addCells("REVISION", "TIMELINE", "TIME", "CHANGE", "VERSION", "KEY")
		if p.Values {
			p.text.WriteString("  VALUE")
		}
		p.text.WriteByte('\n')
	}
	version := "-"
	if c.Version > 0 {
		version = strconv.FormatInt(c.Version, 10)
	}
	p.addCells(fmt.Sprint(c.Revision), strconv.Itoa(c.Timeline), repository.FormatTime(c.Time), c.Type, version, `"`+c.Key+`"`)
	if c.Value != nil {
		fmt.Fprintf(&p.text, "  %q", c.Value)
	}
	p.text.WriteByte('\n')
}

func (p *printer) addCells(revision, timeline, seen, kind, version, key string) {
	fmt.Fprintf(&p.text, "%-10s  ", revision)
	if p.timelines {
		fmt.Fprintf(&p.text, "%-8s  ", timeline)
	}
	if p.times {
		fmt.Fprintf(&p.text, "%-24s  ", seen)
	}
	fmt.Fprintf(&p.text, "%-6s  %-7s  %s", kind, version, key)
}

func (p *printer) flush() error {
	if p.text.Len() == 0 {
		return nil
	}
	p.clearProgress()
	_, err := p.text.WriteTo(p.Out)
	return err
}

// finish completes the output. It says what was searched, because an empty list could pass for a key that never changed.
func (p *printer) finish(ranges []Range) error {
	if p.JSON {
		if p.count == 0 {
			p.text.WriteString(`{"changes": [`)
		}
		encoded, err := json.Marshal(ranges)
		if err != nil {
			return err
		}
		fmt.Fprintf(&p.text, "], \"ranges\": %s}\n", encoded)
	}
	if err := p.flush(); err != nil {
		return err
	}
	p.clearProgress()
	if p.count == 0 {
		fmt.Fprintf(p.Log, "found no change of %s\n", p.Keys)
	}
	for i, r := range ranges {
		if r.Timeline == 0 {
			fmt.Fprintf(p.Log, "searched from revision %d to the cluster's revision %d\n", r.FromRevision, r.ToRevision)
			continue
		}
		if i > 0 && ranges[i-1].Timeline == r.Timeline && p.Overlaps(ranges[i-1].ToTime, r.FromTime) {
			fmt.Fprintf(p.Log, "warning: changes after revision %d are missing, because the source compacted them before they were read\n", ranges[i-1].ToRevision)
		}
		fmt.Fprintf(p.Log, "the repository has timeline %d from %s to %s (revision %d)\n", r.Timeline, repository.FormatTime(r.FromTime), repository.FormatTime(r.ToTime), r.ToRevision)
	}
	return nil
}
