package join

import (
	"context"
	"hash/crc32"
	"math"
	"math/rand/v2"

	"google.golang.org/grpc/metadata"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// The member table has a member's name only once that has started. Until then, the lower half of a joiner's id stands
// for its name, so that no second node joins under it.

// nameKey is the gRPC metadata with the name of the node that adds itself. Release 0.9 neither sends nor reads it.
const nameKey = "braid-join-name-bin"

func requestedName(ctx context.Context) (name string, given bool) {
	values := metadata.ValueFromIncomingContext(ctx, nameKey)
	if len(values) == 0 {
		return "", false
	}
	return values[0], true
}

func nameTag(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }

// reserves reports whether an id was drawn for a joiner with that name.
func reserves(id raftid.StoreID, name string) bool { return uint32(id) == nameTag(name) }

// NewID returns a random id for the member that an incoming MemberAdd adds.
func NewID(ctx context.Context) raftid.StoreID {
	name, given := requestedName(ctx)
	if !given {
		return raftid.StoreID(1 + rand.Uint64N(math.MaxUint64))
	}
	return raftid.StoreID((1+rand.Uint64N(math.MaxUint32))<<32 | uint64(nameTag(name)))
}

// CheckName refuses an incoming MemberAdd of a joiner whose name is taken. The joiner then lists the members again,
// and learns whether it has met its own earlier attempt or another node.
func CheckName(ctx context.Context, table *pdpb.Cluster) error {
	name, given := requestedName(ctx)
	for _, m := range table.Members {
		registered := len(m.ClientURLs) > 0
		if given && (registered && m.Name == name || !registered && reserves(m.ID, name)) {
			return pdpb.RefusedMemberExists
		}
	}
	return nil
}
