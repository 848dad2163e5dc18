package transport

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/metadata"
)

// ErrOldRelease refuses a peer that is too old to work with this release.
var ErrOldRelease = errors.New("runs a release before 0.9")

// These keys are gRPC metadata, because release 0.9 would refuse a longer hello.
const (
	// releaseKey has the sender's Config.Release. Both ends of every stream send it. The dialer's is not read yet: it
	// lets a later release refuse this one before it accepts a stream.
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
// opened, and refuses its further ones. They cannot be refused sooner, because 0.8 dials exactly as 0.9 does.
func (p *peer) checkRelease(header metadata.MD, incarnation uint64) error {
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

func (p *peer) oldReleaseError() error {
	return fmt.Errorf("member %s %w, and cannot work with member %s: upgrade it to 0.9 first", p.id, ErrOldRelease, p.t.cfg.Self)
}
