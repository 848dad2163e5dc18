package changes

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
)

// assembler turns watch responses into whole revisions. A revision may span the fragments of a response.
type assembler struct{ open Revision }

func (a *assembler) add(resp *pb.WatchResponse, now time.Time) (whole []Revision, err error) {
	switch {
	case resp.CompactRevision != 0:
		return nil, fmt.Errorf("%w: its compaction revision is %d", ErrCompacted, resp.CompactRevision)
	case resp.Canceled:
		return nil, fmt.Errorf("the watch was canceled: %s", resp.CancelReason)
	}
	finish := func() {
		if len(a.open.Versions) > 0 {
			a.open.Normalize()
			whole = append(whole, a.open)
		}
		a.open = Revision{}
	}
	for _, e := range resp.Events {
		if rev := mvcc.Revision(e.GetKv().GetModRevision()); rev != a.open.Number {
			finish()
			a.open = Revision{Number: rev, Seen: now}
		}
		if err := a.open.add(e); err != nil {
			return nil, err
		}
	}
	if !resp.Fragment && len(resp.Events) > 0 {
		finish()
	}
	return whole, nil
}

// emptyAfter is how long a watch waits for its first revision before it asks whether that has any events. Early etcd
// 3.5 releases report progress before they have sent all events, so it must not ask at once.
const emptyAfter = time.Second

// watch delivers all revisions from one on, until deliver fails. deliver is called for every response. If that revision
// exists, it is always delivered, and is empty if it has no events, as after a restore that raised the revision.
func (m *member) watch(ctx context.Context, from mvcc.Revision, exists bool, deliver func([]Revision) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: probeKey, RangeEnd: []byte{0}, StartRevision: int64(from), Fragment: true}
	// After a failed Send, Recv returns the reason.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	started, asked := make(chan struct{}), make(chan struct{})
	defer func() { cancel(); <-asked }()
	go func() {
		defer close(asked)
		if exists {
			askProgress(ctx, stream, started)
		}
	}()
	var a assembler
	for first := exists; ; {
		resp, err := stream.Recv()
		if err == nil {
			err = m.source.checkHeader(resp.Header)
		}
		if err != nil {
			return err
		}
		list, err := a.add(resp, time.Now())
		if err != nil {
			return err
		}
		progress := !resp.Created && len(resp.Events) == 0 && mvcc.Revision(resp.Header.GetRevision()) >= from
		if first && (len(list) > 0 || progress || from == 1) {
			if len(list) == 0 || list[0].Number != from {
				list = append([]Revision{{Number: from, Seen: time.Now()}}, list...)
			}
			first = false
			close(started)
		}
		if err := deliver(list); err != nil {
			return err
		}
	}
}

func askProgress(ctx context.Context, stream pb.Watch_WatchClient, started <-chan struct{}) {
	tick := time.NewTicker(emptyAfter)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-started:
			return
		case <-ctx.Done():
			return
		}
		if stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}) != nil {
			return // Recv returns the reason
		}
	}
}

var errEnough = errors.New("read enough")

// Read returns one revision that the source has reached, and a cursor at it.
func (s *Source) Read(ctx context.Context, rev mvcc.Revision) (r Revision, c Cursor, err error) {
	err = s.each(ctx, func(m *member) error {
		ctx, cancel := context.WithTimeout(ctx, stallAfter)
		defer cancel()
		if _, err := m.head(ctx); err != nil {
			return err
		}
		err := m.watch(ctx, rev, true, func(list []Revision) error {
			if len(list) == 0 {
				return nil
			}
			r = list[0]
			return errEnough
		})
		if errors.Is(err, errEnough) {
			c, err = m.cursorAt(ctx, &r)
		}
		return err
	})
	return r, c, err
}

// cursorAt returns the cursor of a revision that was read from the source's history.
func (m *member) cursorAt(ctx context.Context, r *Revision) (c Cursor, err error) {
	if c = r.Cursor(); r.Number > 1 {
		c.Compacted, err = m.compacted(ctx, r.Number-1)
	}
	return c, err
}
