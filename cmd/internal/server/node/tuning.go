package node

import (
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/diagnose/health"
	"braid/cmd/internal/server/listeners"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/store"
	"braid/gateway"
	"braid/gateway/auth"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/wal"
	"braid/router"
)

// tuning are the sizes and times of a node that no flag sets. Tests make them tiny, so that what
// takes gigabytes or minutes in production happens in a second.
type tuning struct {
	store.Tuning

	onBound func() // see StartNotify; may be nil
	// observe is called before the node applies anything; may be nil.
	observe func(observedParts) (orderObserver, error)
	// wrapSettings lets a test delay what the node knows of users and roles; may be nil.
	wrapSettings func(*oracle.Settings) auth.Settings
	// adjustGateway, connections and watchersMax let a test reach the limits on clients. Zero values change nothing.
	adjustGateway func(*gateway.Config)
	connections   *listeners.Limits
	watchersMax   int

	segmentBytes  int64  // of the log; 0 follows the size of the disk
	memTableBytes int64  // of the state engine; 0 is the engine's default
	logFS         wal.FS // below the log; nil is the operating system's
	stateFS       vfs.FS // below the state engine, likewise
	// pinTTL is how long the pins of an unreachable member delay removal (C4).
	pinTTL time.Duration
	// diskUsage measures a file system; nil asks the operating system.
	diskUsage func(dir string) (diskspace.Usage, error)
	// refusedFor is how long a peer's refusal must have lasted to count: what it knows may be a
	// moment old.
	refusedFor time.Duration
	// localWait is how long serializable reads wait for this node's replicas; 0 is the router's default.
	localWait time.Duration
	// requestTimeout replaces the one derived from the election timeout.
	requestTimeout time.Duration
	// handOverMax bounds how long a stopping node waits for its groups' new leaders.
	handOverMax time.Duration
	// bulkKeys and bulkBytes are the router's options; 0 is their default.
	bulkKeys, bulkBytes int
	// getScheduler decides which gets share a read; nil is Go's scheduler.
	getScheduler router.GetScheduler
	// backgroundCPUs replaces the cores of which the background budget is a share; may be nil.
	backgroundCPUs func() float64
	// scheduler is the policy before flags are applied.
	scheduler placement.Policy
	// health replaces the default limits of the health monitor.
	health health.Limits
}

func defaultTuning() tuning {
	return tuning{
		Tuning: store.DefaultTuning(), scheduler: placement.DefaultPolicy(), observe: defaultObserver,
		pinTTL: 30 * time.Second, refusedFor: 2 * time.Second, handOverMax: 800 * time.Millisecond,
	}
}

// memTableBytes is the size of the state engine's memtables, a little less on each member than on the one
// before. Replicas write the same, so with one size all of them would be full, flushed and compacted at one
// moment; like this most of the replicas of a group are free of that at any time.
func (n *Node) memTableBytes() int64 {
	if n.tuning.memTableBytes != 0 {
		return n.tuning.memTableBytes
	}
	members := admission.Members(&n.identity)
	at := slices.IndexFunc(members, func(m pdpb.Member) bool { return m.ID == n.self })
	return n.memory.MemTable - n.memory.MemTable/2*int64(max(at, 0))/int64(max(len(members), 1))
}

// logCacheBytes bounds the log's entries in memory. They are there for followers
// that are behind: a node that is alone has none, and applies an entry a moment after it was written.
func (n *Node) logCacheBytes() int64 {
	if len(admission.Members(&n.identity)) == 1 {
		return 8 << 20
	}
	return n.memory.LogCache
}
