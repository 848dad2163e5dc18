// Package export defines how a cluster's keys and leases pass from a source, such as the router, a backup or the
// survivors of a recovery, to a destination, such as a snapshot file, a backup or a new data directory.
package export

import (
	"braid/mvcc"
	"braid/region/regionpb"
)

// Receiver takes the keys and leases of a cluster at one revision. An error from it ends the export.
type Receiver interface {
	// Key takes the live keys in ascending order. v and its bytes are valid only during the call. A source may also send
	// tombstones for the keys that the revision deleted, or older versions, if both it and the receiver document that.
	Key(v *mvcc.Version) error
	// Lease takes each lease once. Router.Export sends a lease before its first key; all other sources send the leases
	// after the keys. A TTL of 0 is unknown. Grant is not exported, and Spans only from backups.
	Lease(id int64, rec regionpb.LeaseRecord) error
}

// Begin is called by a source that chooses its own revision, before it sends anything. Another call restarts the export
// and voids what was sent.
type Begin func(mvcc.Revision) error

// Discard is a Receiver that keeps nothing.
type Discard struct{}

// Key implements Receiver.
func (Discard) Key(*mvcc.Version) error { return nil }

// Lease implements Receiver.
func (Discard) Lease(int64, regionpb.LeaseRecord) error { return nil }
