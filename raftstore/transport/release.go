package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// ErrOldRelease refuses a peer that is too old to work with this release.
var ErrOldRelease = errors.New("runs a release before 0.9")

// These keys are gRPC metadata, because release 0.9 would refuse a longer hello.
const (
	// releaseKey has the sender's Config.Release. Both ends of every stream send it.
	releaseKey = "braid-release"
	// compressedSnapshotsKey is sent by the acceptor of a stream. Release 0.9 compresses snapshots only if it sees the
	// key, and is the only release that sends it without naming itself.
	compressedSnapshotsKey = "braid-compressed-snapshots"
)

// replyHeader accompanies the acceptor's hello.
func (t *Transport) replyHeader() metadata.MD {
	return metadata.Pairs(releaseKey, t.cfg.Release, compressedSnapshotsKey, "1")
}

// checkRelease reads the header of a peer's reply. If the peer is too old, it ends the streams that the same process has
// opened, and refuses its further ones.
func (p *peer) checkRelease(header metadata.MD, incarnation uint64) error {
	_, decided := p.releaseCheck(incarnation)
	defer decided()
	switch named := header.Get(releaseKey); {
	case len(named) > 0:
		p.release.Store(&named[0])
	case len(header.Get(compressedSnapshotsKey)) > 0:
		p.release.Store(new("0.9"))
	default:
		p.oldIncarnation.Store(incarnation)
		p.disconnect()
		return p.oldReleaseError()
	}
	return nil
}

// pendingRelease is the wait to learn the release of one process of a peer.
type pendingRelease struct {
	mu          sync.Mutex
	incarnation uint64
	wait        context.Context
	decided     context.CancelFunc
}

// releaseCheck returns a context that ends when checkRelease has seen a process's reply, or after one ping interval.
func (p *peer) releaseCheck(incarnation uint64) (wait context.Context, decided context.CancelFunc) {
	c := &p.pendingRelease
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wait == nil || c.incarnation != incarnation {
		c.incarnation = incarnation
		c.wait, c.decided = context.WithTimeout(p.ctx, p.t.cfg.PingInterval)
	}
	return c.wait, c.decided
}

// awaitRelease holds an incoming stream whose dialer names no release. Release 0.8 dials exactly as 0.9 does, so only
// its reply to this store's own dial tells them apart. The wait is bounded and happens once per process: a 0.9 peer that
// this store cannot dial must still be served.
func (p *peer) awaitRelease(stream context.Context, incarnation uint64) error {
	if len(metadata.ValueFromIncomingContext(stream, releaseKey)) > 0 {
		return nil
	}
	wait, _ := p.releaseCheck(incarnation)
	<-wait.Done()
	if p.isOld(incarnation) {
		return status.Error(codes.FailedPrecondition, p.oldReleaseError().Error())
	}
	return nil
}

func (p *peer) isOld(incarnation uint64) bool {
	return incarnation != 0 && p.oldIncarnation.Load() == incarnation
}

func (p *peer) oldReleaseError() error {
	return fmt.Errorf("member %s %w, and cannot work with member %s: upgrade it to 0.9 first", p.id, ErrOldRelease, p.t.cfg.Self)
}
