package resources

// Plan divides a budget. Sizes are in bytes. The shares overlap, because the components are not all
// full at once.
type Plan struct {
	Budget

	BlockCache int64
	MemTable   int64
	LogCache   int64
	KeyCache   int64
	KeyCounts  int64
	Summaries  int64 // of the revision index
	// Queue is for each queue of writes: the WAL's, a region's and a peer's.
	Queue int64

	Requests    int // in flight at the gateway
	Writes      int64
	Uploads     int64
	Page        int64 // of one read from a region
	Responses   int64
	ResponseMax int64
	// SendOverhead is the share of its size that a large response is charged in addition while it is sent.
	SendOverhead float64

	WatchWindow int64
	WatchQueues int64
	WatchEvents int64
}

// fixedBytes is the memory that does not shrink with the budget. An idle node has about 56 MiB resident, mostly code,
// and under large lists the heap exceeds its limit by up to 24 MiB before a collection ends.
const fixedBytes = 80 << 20

// sendOverhead scales the memory that responses can hold to the part of the budget that is not fixed. The pool itself
// cannot shrink, because it must admit the largest response, which is charged twice its size while it is built.
func (b Budget) sendOverhead() float64 {
	return fixedBytes / float64(max(b.Bytes-fixedBytes, fixedBytes))
}

// defaultCachedBytes keeps a node with a million keys of 1 KiB in about the memory that etcd takes for them.
const defaultCachedBytes = 1 << 30

// forCaches returns the budget from which the block cache and the WAL cache are sized. They fill whatever they get,
// so they do not grow with a machine whose memory nobody has set aside for the node.
func (b Budget) forCaches() int64 {
	if b.Source == FromMachine {
		return min(b.Bytes, defaultCachedBytes)
	}
	return b.Bytes
}

// Plan divides the budget. A positive blockCache overrides that share. requestMax is the size of the
// largest write, which must remain readable.
func (b Budget) Plan(blockCache, requestMax int64) Plan {
	const MiB = 1 << 20
	// Beyond this the other shares hardly grow, so the block cache takes a quarter of the rest.
	const sharedBytes = 4096 * MiB
	share := func(divisor, most int64) int64 { return min(b.Bytes/divisor, most) }
	cached := b.forCaches()
	p := Plan{
		Budget:     b,
		BlockCache: cached/8 + max(cached-sharedBytes, 0)/8,
		MemTable:   share(32, 64*MiB),
		LogCache:   min(cached/32, 64*MiB),
		KeyCache:   share(128, 16*MiB),
		KeyCounts:  share(64, 64*MiB),
		Summaries:  share(64, 64*MiB),
		Queue:      share(16, 64*MiB),

		Requests:    int(share(96<<10, 20_000)),
		Writes:      share(16, 256*MiB),
		Uploads:     share(16, 128*MiB),
		Page:        share(1024, 2*MiB),
		Responses:   share(16, 128*MiB),
		ResponseMax: max(b.Bytes/2, 8*min(requestMax, 1<<31)),

		SendOverhead: b.sendOverhead(),

		WatchWindow: share(32, 64*MiB),
		WatchQueues: share(32, 256*MiB),
		WatchEvents: share(16, 256*MiB),
	}
	if blockCache > 0 {
		p.BlockCache = blockCache
	}
	return p
}
