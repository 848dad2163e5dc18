package repository

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// Retention says what stays restorable. The zero value keeps everything.
type Retention struct {
	// Period is how far back.
	Period time.Duration
	// FullsMin of the newest full backups are kept at any age, so that a clock that jumps ahead removes little.
	FullsMin int
}

// expire removes the full backups and logs that no kept restore point needs, and reports whether there were any (J5).
func (r Retention) expire(c *Catalog, now time.Time) (changed bool) {
	if r.Period <= 0 {
		return false
	}
	limit, fulls := now.Add(-r.Period), 0
	for _, l := range c.Logs {
		fulls += len(l.Fulls)
	}
	for len(c.Logs) > 0 {
		l := &c.Logs[0]
		switch spare := fulls > max(r.FullsMin, 1); {
		case spare && len(l.Fulls) > 1 && l.Fulls[1].Time.Before(limit):
			l.Fulls, fulls = l.Fulls[1:], fulls-1
		case len(c.Logs) > 1 && (len(l.Fulls) == 0 || spare && len(l.Fulls) == 1 && l.Through().Before(limit)):
			c.Logs, fulls = c.Logs[1:], fulls-len(l.Fulls)
		default:
			return changed
		}
		changed = true
	}
	return changed
}

// Tidy merges small parts and applies the retention. If that removed anything, it returns true, and Sweep frees the space.
func (w *Writer) Tidy(ctx context.Context, now time.Time) (expired bool, err error) {
	err = w.withRoom(ctx, func() (err error) {
		expired, err = w.tidy(ctx, now)
		return err
	})
	return expired, err
}

// expire returns the last checkpoint without what the retention removes.
func (w *Writer) expire(ctx context.Context, now time.Time) (next *Catalog, expired bool, err error) {
	next = w.Catalog().clone()
	if expired = w.o.Retention.expire(next, now); expired {
		err = w.trim(ctx, &next.Logs[0])
	}
	return next, expired, err
}

func (w *Writer) tidy(ctx context.Context, now time.Time) (bool, error) {
	next, expired, err := w.expire(ctx, now)
	if err != nil {
		return false, err
	}
	var garbage []string
	merged := false
	for i := range next.Logs {
		for l := &next.Logs[i]; ; merged = true {
			first := len(l.Parts) - w.o.Fanout
			if first < 0 || slices.ContainsFunc(l.Parts[first:], func(p Part) bool { return p.Level != l.Parts[first].Level }) {
				break
			}
			p, joined, err := w.merge(ctx, l.Parts[first:])
			if err != nil {
				return false, err
			}
			l.Parts, garbage = append(l.Parts[:first], p), append(garbage, joined...)
		}
	}
	if !expired && !merged {
		return false, nil
	}
	if err := w.commit(ctx, next); err != nil {
		return false, err
	}
	w.delete(ctx, garbage)
	return expired, nil
}

// trim removes the parts before the revision of the oldest full backup. It opens the indexes on that boundary.
func (w *Writer) trim(ctx context.Context, l *Log) error {
	for len(l.Fulls) > 0 {
		l.Parts = slices.DeleteFunc(l.Parts, func(p Part) bool { return p.Revision < l.Fulls[0].Revision })
		if !l.Parts[0].Index {
			break
		}
		var children []Part
		err := w.persist(ctx, func() (err error) {
			children, err = readIndex(ctx, w.store, l.Parts[0])
			return err
		})
		if errors.Is(err, ErrDamaged) {
			w.report(err)
			break
		} else if err != nil {
			return err
		}
		l.Parts = slices.Concat(children, l.Parts[1:])
	}
	return nil
}

// merge makes one part of the next level: it joins small neighbors, and indexes what remains. It also returns the
// objects that were joined.
func (w *Writer) merge(ctx context.Context, parts []Part) (merged Part, garbage []string, err error) {
	var children []Part
	for rest := parts; len(rest) > 0; {
		n := 1
		for size := rest[0].Bytes; n < len(rest) && !rest[0].Index && !rest[n].Index && size+rest[n].Bytes <= w.o.PartBytes; n++ {
			size += rest[n].Bytes
		}
		group := rest[:n]
		if rest = rest[n:]; n > 1 {
			switch p, err := w.join(ctx, group); {
			case errors.Is(err, ErrDamaged):
				w.report(err)
			case err != nil:
				return Part{}, nil, err
			default:
				for _, old := range group {
					garbage = append(garbage, partName(old.ID))
				}
				group = []Part{p}
			}
		}
		children = append(children, group...)
	}
	if merged = children[0]; len(children) > 1 {
		index, err := json.Marshal(children)
		if err == nil {
			merged, err = w.putPart(ctx, index, Part{Index: true, Span: spanOf(children)})
		}
		if err != nil {
			return Part{}, nil, err
		}
	}
	merged.Level = parts[0].Level + 1
	return merged, garbage, nil
}

func (w *Writer) join(ctx context.Context, parts []Part) (Part, error) {
	data := make([][]byte, len(parts))
	err := w.persist(ctx, func() error {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(requestsMax)
		for i, p := range parts {
			group.Go(func() (err error) {
				data[i], err = readPart(ctx, w.store, p)
				return err
			})
		}
		return group.Wait()
	})
	if err != nil {
		return Part{}, err
	}
	return w.putPart(ctx, slices.Concat(data...), Part{Span: spanOf(parts)})
}

func spanOf(parts []Part) (s Span) {
	for _, p := range parts {
		s.extend(p.Span)
	}
	return s
}
