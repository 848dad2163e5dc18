package router

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/background"
	"braid/internal/export"
	"braid/mvcc"
	"braid/region/regionpb"
)

// ErrOvertaken says that an export could not be finished at any of the revisions at which it was begun,
// because old versions that it had not read yet were removed each time.
var ErrOvertaken = errors.New("router: compactions overtook the export each time it was begun")

// ExportOptions configure Router.Export.
type ExportOptions struct {
	// PageTimeout bounds the reading of each page, in place of Options.RequestTimeout.
	PageTimeout time.Duration
	// Begin is called again if the removal of old versions overtakes the export.
	Begin export.Begin
	// EndPage, if set, is called after each page of keys, before the export waits for the next.
	EndPage func() error
	// Job, if set, paces the pages.
	Job *background.Job
}

// endedLeaseSeconds remain of a lease that ended before its record could be read. Its keys expire right after a
// restore, as they did right after the export's revision.
const endedLeaseSeconds = 2

// heldPageBytes take a node a millisecond or two. Larger pages save round trips, but would each delay its clients.
const heldPageBytes = 256 << 10

// exporter is a router with the settings of one export.
type exporter struct {
	*Router
	ExportOptions
}

// Export sends the whole store at the revision of a read point. Only each page has a deadline. The receiver may keep the
// bytes of keys and values.
func (r *Router) Export(ctx context.Context, to export.Receiver, o ExportOptions) error {
	release := r.oracle.Pin()
	defer release()
	for range racesMax {
		if err := (exporter{r, o}).export(ctx, to); !errors.Is(err, errRaced) {
			return settle(ctx, err)
		}
	}
	return ErrOvertaken
}

func (r exporter) export(ctx context.Context, to export.Receiver) error {
	// Lease records have no versions. A lease that ends right after the read point still has keys there, so the leases are
	// also read before it. One that both readings miss is sent with an unknown TTL, because a restart could cost hours.
	p, err := r.exportPoint(ctx)
	if err != nil {
		return err
	}
	before, err := r.exportLeases(ctx, p)
	if err != nil {
		return err
	}
	if p, err = r.exportPoint(ctx); err != nil {
		return err
	}
	if err := r.Begin(p.rev); err != nil {
		return err
	}
	leases, err := r.exportLeases(ctx, p)
	if err != nil {
		return err
	}
	for id, l := range leases {
		if err := to.Lease(id, l.record()); err != nil {
			return err
		}
	}
	sendLeaseOnce := func(id int64) error {
		if _, sent := leases[id]; sent || id == 0 {
			return nil
		}
		l, known := before[id]
		if !known {
			l = leaseTimes{remaining: endedLeaseSeconds}
		}
		leases[id] = l
		return to.Lease(id, l.record())
	}
	var v mvcc.Version
	for s := r.reader.scan(p.view(p.rev), selection{}, mvcc.Span{}); !s.done; {
		page, err := r.pacedPage(ctx, s)
		if err != nil {
			return err
		}
		for _, kv := range page {
			if err := sendLeaseOnce(kv.Lease); err != nil {
				return err
			}
			v = mvcc.Version{Key: kv.Key, Value: kv.Value, Create: mvcc.Revision(kv.CreateRevision), Mod: mvcc.Revision(kv.ModRevision),
				Version: kv.Version, Lease: kv.Lease}
			if err := to.Key(&v); err != nil {
				return err
			}
		}
		if len(page) > 0 && r.EndPage != nil {
			if err := r.EndPage(); err != nil {
				return err
			}
		}
	}
	return nil
}

// leaseTimes is the part of a lease's record that an export keeps in memory.
type leaseTimes struct{ ttl, remaining int64 }

func (l leaseTimes) record() regionpb.LeaseRecord {
	return regionpb.LeaseRecord{TTL: l.ttl, Remaining: l.remaining}
}

func (r exporter) exportPoint(ctx context.Context) (point, error) {
	ctx, cancel := context.WithTimeout(ctx, r.PageTimeout)
	defer cancel()
	return r.readPoint(ctx)
}

// pacedPage pays for the handling of the previous page, and then for this one, which another store may read.
func (r exporter) pacedPage(ctx context.Context, s *scan) ([]*mvccpb.KeyValue, error) {
	if err := r.Job.Pause(ctx); err != nil {
		return nil, err
	}
	s.pageBytes = 0
	if r.Job.HeldBack() != "" {
		s.pageBytes = min(heldPageBytes, r.opts.PageBytes)
	}
	page, err := r.exportPage(ctx, s)
	if err != nil {
		return nil, err
	}
	return page, r.Job.PauseRemote(ctx)
}

// exportPage is one reply of a scan. It waits out overload.
func (r exporter) exportPage(ctx context.Context, s *scan) ([]*mvccpb.KeyValue, error) {
	ctx, cancel := context.WithTimeout(ctx, r.PageTimeout)
	defer cancel()
	for b := r.backoff(); ; {
		page, err := s.next(ctx, 0)
		if codeOf(err) != regionpb.TooManyRequests || b.wait(ctx) != nil {
			return page, err
		}
	}
}

// exportLeases reads the leases that there are at a point or later.
func (r exporter) exportLeases(ctx context.Context, p point) (map[int64]leaseTimes, error) {
	leases := map[int64]leaseTimes{}
	for s := r.reader.scan(p.view(p.rev), selection{leases: true}, mvcc.Span{}); !s.done; {
		page, err := r.exportPage(ctx, s)
		if err != nil {
			return nil, err
		}
		for _, kv := range page {
			l, err := leaseOf(kv)
			if err != nil {
				return nil, err
			}
			leases[l.ID] = leaseTimes{ttl: l.Record.TTL, remaining: l.Record.Remaining}
		}
	}
	return leases, nil
}
