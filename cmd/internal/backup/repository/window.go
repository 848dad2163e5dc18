package repository

import (
	"context"
	"iter"
	"time"
)

// Window selects entries by when they were seen. A zero time does not limit them.
type Window struct{ Since, Until time.Time }

// Overlaps reports whether the window has any time from first to last.
func (w Window) Overlaps(first, last time.Time) bool {
	return !last.Before(w.Since) && (w.Until.IsZero() || !first.After(w.Until))
}

// Within yields a log's records in a window, and reads only the parts that overlap it. A record is valid until the next.
func (r *Reader) Within(ctx context.Context, l *Log, w Window) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		read := l.Parts[0].First - 1
		// The scan skips what the retention removes meanwhile.
		expired := func() bool {
			now := r.newest.log(l.Start)
			return now == nil || now.Parts[0].First > read+1
		}
		wants := func(s Span) bool { return w.Overlaps(time.Unix(0, s.Earliest), time.Unix(0, s.Latest)) }
		for rec, err := range r.scan(ctx, l.Start, l.Tip.Position, wants) {
			if err == nil && rec.Position > read+1 && expired() {
				err = errExpired
			}
			if err != nil {
				yield(nil, err)
				return
			}
			read = rec.Position
			if seen := time.Unix(0, rec.Time); w.Overlaps(seen, seen) && !yield(rec, nil) {
				return
			}
		}
		if read < l.Tip.Position && expired() {
			yield(nil, errExpired)
		}
	}
}

// Late reports whether the entry may have happened long before it was seen.
func (e Entry) Late() bool { return time.Duration(e.Time-e.After) > uncertaintyMax }
