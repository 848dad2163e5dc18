package changes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/snapfile"
	"braid/mvcc"
)

// assembler turns watch responses into whole revisions. A revision may span the fragments of a response.
type assembler struct{ open Revision }

func (a *assembler) add(resp *pb.WatchResponse, now time.Time) (whole []Revision, err error) {
	switch {
	case resp.CompactRevision != 0:
		return nil, compactedAt(mvcc.Revision(resp.CompactRevision))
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

// emptyAfter is how long a watch waits for its first revision before it asks whether that has any events.
const emptyAfter = time.Second

var errTooLarge = errors.New("a watch response is too large")

// watchRequest describes a watch of all keys.
type watchRequest struct {
	from mvcc.Revision
	// exists says that the source has reached from. That revision is then always delivered, and is empty if it has no
	// events, as after a restore that raised the revision.
	exists bool
	// etcd gets no request for fragments, because it needs quadratic time to cut them: minutes for 100,000 events.
	// Its response beyond bytesMax is refused unread, with errTooLarge (H13).
	etcd     bool
	bytesMax int
}

// watch delivers all revisions from one on, until deliver fails. deliver is called for every response.
func (m *member) watch(ctx context.Context, w watchRequest, deliver func([]Revision) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	from, exists := w.from, w.exists
	var options []grpc.CallOption
	if w.etcd {
		options = append(options, grpc.MaxCallRecvMsgSize(w.bytesMax))
	}
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx, options...)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: probeKey, RangeEnd: []byte{0}, StartRevision: int64(from), Fragment: !w.etcd}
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
		} else if s := status.Convert(err); s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), "larger than max") {
			err = fmt.Errorf("%w: %s", errTooLarge, s.Message()) // for the receiver, or beyond 2 GiB for the sender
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

// Read returns one of the source's newest revisions, and a cursor at it.
func (s *Source) Read(ctx context.Context, rev mvcc.Revision) (Revision, Cursor, error) {
	return s.read(ctx, rev, math.MaxInt32)
}

// CursorAt returns the cursor of any revision that the source has reached. etcd responds with the next thousand
// revisions too; if those are large, the revision is taken from a snapshot.
func (s *Source) CursorAt(ctx context.Context, rev mvcc.Revision, o Scratch) (Cursor, error) {
	_, cursor, err := s.read(ctx, rev, backlogBytes)
	if !errors.Is(err, errTooLarge) {
		return cursor, err
	}
	err = s.Snapshot(ctx, o, func(c *snapfile.Content) error {
		for r, err := range history(c, rev) {
			cursor = r.Cursor()
			cursor.Compacted = c.Floor == rev
			return err
		}
		return fmt.Errorf("the snapshot ends before revision %d", rev)
	})
	return cursor, err
}

func (s *Source) read(ctx context.Context, rev mvcc.Revision, bytesMax int) (r Revision, c Cursor, err error) {
	err = s.eachSupported(ctx, func(m *member) error {
		ctx, cancel := context.WithTimeout(ctx, stallAfter)
		defer cancel()
		if _, err := m.head(ctx); err != nil {
			return err
		}
		etcd, err := m.isEtcd(ctx)
		if err != nil {
			return err
		}
		err = m.watch(ctx, watchRequest{from: rev, exists: true, etcd: etcd, bytesMax: bytesMax}, func(list []Revision) error {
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
