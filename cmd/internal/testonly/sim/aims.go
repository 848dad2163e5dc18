package sim

import (
	"slices"
	"time"
)

// aim biases a schedule. Rules that random schedules seldom touch have one of their own. Numbers
// of faults are chances of 10,000 steps, those of work are of 1,000.
type aim struct {
	// A run picks one of each: the stores at the start, and the replicas of a region.
	stores, replicas []int
	// control runs failure detection and the planner on every store, and scheduler the scheduler too.
	control, scheduler bool
	// relays routes packets around cut links, and keeps some links cut while progress is checked; see routes.go.
	relays bool
	// harsh is Config.Harsh for every seed.
	harsh bool
	// chase makes the operator move only regions that have just split; see chaseSplit.
	chase bool
	// resize makes the operator change the number of replicas; see replicas.go.
	resize bool
	// members is how many of 1,000 steps have a request of the operator, and moves how many of 100 requests
	// move replicas instead of changing members. The cluster grows to one of peaks, shrinks to low, and so on.
	members, moves, low int
	peaks               []int
	length              int // multiplies Config.Steps

	crash, partition, transfer, stopClock int
	stalls                                int // see stalls.go
	loseLeader                            int // one in so many changes of voters is followed by the loss of the leader's disk
	fence, compact, merges                int
	splits                                int // 0: the regions are there from the beginning
	restart                               int // of 1,000 steps of a store that is down

	ops, reads int // of 1,000 steps
	locals     int // one in so many steps has a serializable read
	txns       int // of 1,000 steps
	routed     int // of 1,000 steps have another request through a router; see startRouted
	gets       int // of 1,000 steps have a burst of gets; see gets.go
	burst      int // clients that come at once, at most
	hot        int // of 100 requests, for two keys
	tick       int // one in so many steps is a tick of a store
	logFlush   int // of 1,000 steps
	flush      int // of the engine, of 1,000 steps
	reconcile  int // one in so many steps with news from the directory is heard

	loss, late  int  // one packet in so many is lost, overtaken
	remote      bool // stores follow the members of other stores instead of their own
	directories int  // only one in so many requests for the directory is sent
	hole        int  // one in so many cuts that forget is followed by a hole in a stream
	deaf        int  // one in so many cuts with items is heard by one store only, for some frames
	raftLoss    int  // one in so many messages of regions' groups is lost
	installs    int  // one in so many installations is followed by a crash
	pd          int  // of 100 faults, against pd's leader
	wait        int  // one in so many stale stores reads while it is cut off
	checkpoint  uint64
	oneGroup    bool // single-group mode
	convert     int  // one in so many requests of the operator converts it to multi-group mode
	interrupt   int  // one in so many steps of a store that is converting is its last
	tiny        bool // every bounded buffer overflows; see limits.go
	bulk        bool // deletions and revocations use bulk effects; see bulk.go
	early       bool // regions are led where pd is, so that most cuts are early; see early.go
	loseEarly   int  // one in so many early parts is followed by a fault of its region's leader
	hasty       bool // early cuts time out so soon that a lost or late message drops one
	singleEarly bool // two writes are too many bytes for an early part, unless the store is short of CPU
	shortOfCPU  int  // it is in so many ticks of shortOfCPUPeriod
	lateEarly   int  // one in so many early parts is late, but not for long enough to cause an election
	loseNotice  int  // one in so many kept cuts is followed by a fault of pd's leader
	direct      bool // most transactions qualify for a direct attempt; see direct.go
	firstPuts   bool // requests through routers are puts with a lease, so that they register directly
	ahead       int  // steps for which a slow read ahead of evaluation pauses, 0 for no such reads; see readahead.go
	watches     int  // of 1,000 steps
	narrow      bool // most watches are of one key, so that remote feeds are filtered
	leases      int  // of 1,000 steps
	anew        int  // of 100 leases whose time is up and that a client ends at the same moment, to grant them anew
	leave       int  // one in so many clients of leases that are not renewed goes to another store
	depose      int  // leaders that are deposed and do not know
	// lag is for how many steps a watch may stay with a store that lags (W2), 0 for any: until the store
	// knows that it hears of no leader, and its gateway has waited for three election timeouts more.
	lag    int
	window int // bytes of events that a store keeps for its watches
	// quiet is how many steps at the end have no faults, so that whatever is asked for then must end
	// soon (see progress.go), and wide of 100 transactions lock all keys of their regions. patience is
	// how much longer locks last than elsewhere: so long that nothing is saved by their end.
	quiet, wide, patience int
	rush                  bool // but commands stand back for less than it takes to order one
	regions               int  // 0: as many as elsewhere
	live                  int  // transactions over regions at a time
	writes                int  // of 100 keys of a transaction over regions; the others are only read

	counting time.Duration // how long a large deletion counts keys; see long.go
	repairs  int           // one in so many restarts drops the state of a replica; see orphans.go
	exports  int           // one in so many steps begins an export; see exports.go

	// recovery loses stores and recovers their regions online; see recovery.go. Without acceptLoss, the stores return if
	// writes would be lost. With it there are no leases, because the router repairs those.
	recovery, acceptLoss bool
	cutOff               bool // lost stores always keep running
	lateSurvivor         bool // survivors miss the last cut before a loss
	loseInChange         bool // stores are lost while Raft and the directory disagree on the voters

	// probes stops the timers of leases while pd does not respond, and outages takes its quorum away; see leaseoutage.go.
	probes, outages bool
	// inheritExpiries changes leaders while expiries are prepared; see stepInheritance.
	inheritExpiries bool

	// overload, unless zero, is the number of regions at the start of an overload scenario; see overload.go.
	overload int
	// schedule, unless nil, makes it a health scenario; see health.go.
	schedule func(*healthRun)
	// rate, unless zero, makes its clients one tenant with so many writes a second; see tenant.go.
	rate int
}

var plain = aim{
	stores: []int{3}, replicas: []int{3},
	crash: 20, partition: 20, transfer: 40, stopClock: 10, fence: 15, compact: 15, restart: 25, live: 5, writes: 50,
	ops: 220, reads: 60, locals: 12, txns: 40, routed: 30, burst: 3, hot: 20, tick: 4, logFlush: 400, flush: 30, reconcile: 3,
	loss: 80, late: 25, hole: 40, installs: 12, pd: 25, wait: 3, checkpoint: 40, watches: 40, leases: 30, anew: 5, leave: 15, window: 16 << 10,
}

func vary(f func(*aim)) aim {
	a := plain
	f(&a)
	return a
}

// elastic varies a cluster whose members change. The load is light, so that seeds stay cheap.
func elastic(f func(*aim)) aim {
	return vary(func(a *aim) {
		a.control, a.members, a.moves, a.low, a.peaks = true, 30, 20, 2, []int{4, 5, 6, 7}
		a.stores, a.replicas = []int{2, 3, 4, 5, 6, 7}, []int{3, 3, 5}
		a.ops, a.txns, a.watches, a.restart, a.transfer = 80, 20, 30, 40, 20
		a.stalls, a.routed = 15, 20
		f(a)
	})
}

// aimNames are the aims in the order in which seeds use them.
var aimNames = slices.Concat([]string{"", "partition", "oracle", "snapshot", "crash", "stream", "forget", "bootstrap", "fence", "transfer", "hot", "txns", "fencedtxns", "watch", "snaptxns", "one", "leases", "deposed", "cutoff", "onegroup", "snapreads", "locks", "wide", "rush", "split", "splitsnap", "tiny", "sparse", "policy", "scheduler", "schedmembers"}, memberAims, mergeAims, bulkAims, directAims, []string{"cutlinks", "repair", "export"}, aheadAims, earlyAims, recoveryAims, []string{"leaseoutage", "leaseinherit", "unknown", "elections", "filters", "remotewatch"}, overloadAims, healthAims, getAims)

// memberAims change members and move replicas.
var memberAims = []string{"convert", "convertcrash", "convertsnap", "members", "onemembers", "resize", "small", "moves", "movesnap", "movewatch", "splitmove", "lostleader", "tinymembers", "replicas"}

// mergeAims split and merge regions.
var mergeAims = []string{"merge", "mergeleases", "mergesnap", "mergemoves", "mergemembers"}

var aims = map[string]aim{
	"": plain,
	// Long partitions and many elections: deposed leaders that do not know.
	"partition": vary(func(a *aim) { a.partition, a.transfer, a.stopClock, a.crash, a.reads = 100, 60, 40, 10, 120 }),
	// The same around pd's leader, with reads under way.
	"oracle": vary(func(a *aim) {
		a.partition, a.transfer, a.stopClock, a.crash, a.reads, a.pd, a.wait = 90, 60, 60, 20, 300, 80, 1
	}),
	// Logs that are cut short, snapshots, crashes around their installation.
	"snapshot": vary(func(a *aim) {
		a.flush, a.crash, a.partition, a.installs, a.checkpoint, a.compact = 120, 50, 60, 2, 8, 40
	}),
	// The same, with compactions and many who read old revisions in between.
	"snapreads": vary(func(a *aim) {
		a.flush, a.crash, a.partition, a.installs, a.checkpoint, a.compact, a.locals = 120, 30, 80, 20, 8, 80, 2
	}),
	// State that is seldom flushed and stores that crash often.
	"crash": vary(func(a *aim) { a.flush, a.crash, a.logFlush, a.restart = 6, 90, 200, 60 }),
	// Streams that lose frames, above all after items were forgotten: resubscriptions.
	"stream": vary(func(a *aim) { a.remote, a.loss, a.late, a.hole, a.reads, a.crash = true, 25, 10, 2, 250, 30 }),
	// Items that one leader has, seals and reports, and then dies with.
	"forget": vary(func(a *aim) {
		a.remote, a.deaf, a.raftLoss, a.crash, a.transfer, a.partition, a.restart = true, 3, 3, 60, 80, 60, 60
	}),
	// Stores that create their first replicas late.
	"bootstrap": vary(func(a *aim) { a.reconcile, a.crash, a.late = 300, 60, 10 }),
	// Fences and compactions under load.
	"fence": vary(func(a *aim) { a.fence, a.compact, a.ops, a.burst = 250, 120, 300, 4 }),
	// Leaders that move under load, with much in flight.
	"transfer": vary(func(a *aim) { a.transfer, a.ops, a.burst, a.hot, a.pd, a.logFlush = 250, 400, 6, 60, 5, 250 }),
	// Many transactions over several regions for few keys, leaders that move and fences.
	"txns": vary(func(a *aim) { a.txns, a.ops, a.hot, a.transfer, a.fence, a.crash = 200, 250, 70, 90, 40, 30 }),
	// Transactions over several regions, few keys and many fences.
	"fencedtxns": vary(func(a *aim) { a.txns, a.ops, a.burst, a.hot, a.fence = 250, 350, 5, 75, 250 }),
	// Snapshots among transactions over several regions: items that only decide.
	"snaptxns": vary(func(a *aim) {
		a.flush, a.crash, a.partition, a.installs, a.checkpoint = 120, 50, 60, 4, 8
		a.txns, a.ops, a.hot, a.window = 250, 120, 60, 4<<10
	}),
	// One store, which crashes with what its disk had queued in any state of being written.
	"one": vary(func(a *aim) {
		a.stores, a.crash, a.flush, a.logFlush, a.restart, a.txns = []int{1}, 60, 12, 200, 80, 80
	}),
	// Many watches that come, go and move, compactions and snapshots under them, little memory.
	"watch": vary(func(a *aim) {
		a.watches, a.window, a.compact, a.flush, a.crash, a.installs, a.loss = 200, 4<<10, 60, 90, 40, 8, 40
	}),
	// Stores that are cut off for long, with watches at them, and little else.
	"cutoff": vary(func(a *aim) {
		a.watches, a.partition, a.crash, a.stopClock, a.transfer, a.pd, a.loss, a.ops, a.lag = 40, 10, 1, 0, 10, 0, 200, 120, 500
	}),
	// Leases whose time is kept by leaders that come and go.
	"leases": vary(func(a *aim) {
		a.leases, a.transfer, a.partition, a.stopClock, a.crash, a.ops, a.txns = 150, 80, 60, 0, 30, 250, 60
		a.anew = 20
	}),
	// New leaders that find an expiry prepared and not decided.
	"leaseinherit": vary(func(a *aim) {
		a.inheritExpiries, a.leases, a.leave, a.transfer, a.crash, a.partition = true, 100, 2, 10, 5, 5
		a.ops, a.txns, a.routed, a.watches, a.reads = 150, 5, 5, 3, 5
	}),
	// Leases whose regions keep their leaders while pd has no quorum.
	"leaseoutage": vary(func(a *aim) {
		a.probes, a.outages, a.stores, a.replicas, a.regions = true, true, []int{5, 6, 7}, []int{3}, 6
		a.leases, a.ops, a.txns, a.watches, a.reads, a.crash, a.partition, a.stopClock = 100, 30, 5, 3, 5, 3, 3, 0
	}),
	// The same, and leaders that are deposed while they are cut off and their clocks stand still: they
	// do not hear of it, and their clients go on to talk to them.
	"deposed": vary(func(a *aim) {
		a.leases, a.leave, a.depose, a.partition, a.stopClock, a.crash, a.transfer, a.ops, a.txns = 250, 30, 60, 0, 0, 5, 0, 150, 20
		a.anew = 3
	}),
	// Transactions and ends of leases that are in each other's way, and in the end no faults that would
	// excuse one that does not get on.
	"locks": vary(func(a *aim) {
		a.quiet, a.wide, a.patience, a.live = 2600, 10, 20, 4
		a.txns, a.hot, a.ops, a.leases, a.watches, a.reads = 200, 60, 100, 150, 5, 20
	}),
	// Links that stay cut must not stop any request.
	"cutlinks": vary(func(a *aim) {
		a.control, a.relays, a.stores, a.quiet, a.patience = true, true, []int{3, 3, 5}, 2400, 20
		a.ops, a.txns, a.watches = 100, 30, 10
	}),
	// Many small transactions that seldom meet, and now and then one that meets them all.
	"wide": vary(func(a *aim) {
		a.quiet, a.wide, a.patience, a.regions, a.live, a.writes = 2600, 2, 20, 2, 16, 3
		a.txns, a.hot, a.ops, a.routed, a.leases, a.watches, a.reads = 600, 0, 10, 0, 0, 5, 20
	}),
	// Few transactions among many commands for the same keys, which soon stand back no longer.
	"rush": vary(func(a *aim) {
		a.quiet, a.patience, a.regions, a.live, a.rush = 2600, 20, 2, 3, true
		a.txns, a.hot, a.ops, a.burst, a.leases, a.watches, a.reads = 60, 60, 300, 3, 0, 5, 20
	}),
	// The store in single-group mode: one log for everything, and what happens to its leader.
	"onegroup": vary(func(a *aim) {
		a.oneGroup, a.pd, a.txns, a.fence, a.compact, a.flush, a.crash, a.partition, a.reads, a.wait = true, 0, 0, 40, 40, 60, 40, 60, 150, 1
	}),
	// One region that becomes eight under load.
	"split": vary(func(a *aim) {
		a.splits, a.regions, a.txns, a.leases, a.watches, a.transfer, a.crash = 300, 8, 80, 80, 60, 60, 30
	}),
	// The same with logs that are cut short, so that replicas jump over splits.
	"splitsnap": vary(func(a *aim) {
		a.splits, a.regions, a.flush, a.crash, a.partition, a.installs, a.checkpoint, a.compact = 300, 8, 120, 40, 60, 4, 8, 40
		a.watches, a.window = 80, 4<<10
	}),
	// Buffers that overflow, and long logs to replay after a crash.
	"tiny": vary(func(a *aim) { a.tiny, a.stores, a.flush, a.crash, a.restart = true, []int{1, 3, 3}, 6, 40, 60 }),
	// Other cluster sizes, where stores lack replicas of some regions and of pd. With an even number of founders, the
	// planner adds pd's last voter.
	"sparse": vary(func(a *aim) { a.control, a.stores, a.replicas = true, []int{2, 4, 5, 5, 6, 7}, []int{3, 3, 5} }),
	// Leaders and splits as the product's policy chooses them.
	"policy": vary(func(a *aim) {
		a.control, a.scheduler, a.regions, a.splits, a.transfer, a.partition = true, true, 8, 1, 0, 40
	}),
	// The scheduler also moves, repairs and merges, while stores stay down for long.
	"scheduler": scheduled(func(a *aim) { a.restart = 4 }),
	// The same while the operator changes members and moves replicas.
	"schedmembers": scheduled(func(a *aim) { a.members, a.moves, a.low = 8, 50, 4 }),
	// Members that join, leave, drain and lose their disks.
	"members":    elastic(func(*aim) {}),
	"onemembers": elastic(func(a *aim) { a.oneGroup, a.pd, a.low, a.moves = true, 0, 1, 0 }),
	// Conversion to multi-group mode: among member changes, with crashes, and with members that skip it by snapshot.
	"convert": converting(func(a *aim) { a.convert, a.interrupt = 6, 100 }),
	"convertcrash": converting(func(a *aim) {
		a.stores, a.low, a.peaks, a.moves = []int{1, 1, 2, 3}, 1, []int{2, 3}, 80
		a.convert, a.interrupt, a.flush, a.crash, a.restart, a.logFlush = 3, 4, 4, 50, 80, 200
	}),
	"convertsnap": converting(func(a *aim) {
		a.stores, a.low, a.moves = []int{3, 5}, 3, 90
		a.flush, a.crash, a.partition, a.restart, a.checkpoint, a.compact = 120, 40, 40, 6, 8, 40
	}),
	// From one member to many and back.
	"resize": elastic(func(a *aim) { a.stores, a.low, a.moves, a.regions, a.splits, a.length = []int{1}, 1, 0, 3, 8, 2 }),
	// Between one and three members, where every vote counts, with slow disks and many crashes.
	"small": elastic(func(a *aim) {
		a.stores, a.low, a.peaks, a.moves, a.regions = []int{1, 2}, 1, []int{2, 2, 3}, 0, 2
		a.crash, a.restart, a.logFlush, a.flush = 60, 100, 200, 8
	}),
	// Replicas that leave and return while regions split, on stores that seldom flush.
	"moves": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.regions, a.splits = []int{4, 4, 5, 6}, []int{3}, 80, 100, 8, 50
		a.crash, a.flush, a.reconcile, a.stalls, a.partition = 30, 4, 12, 50, 5
	}),
	// The same with short logs, long absences and changing members.
	"movesnap": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.regions, a.splits = []int{4, 5}, []int{3}, 80, 85, 6, 40
		a.low, a.flush, a.partition, a.restart, a.installs, a.checkpoint, a.compact = 4, 120, 40, 8, 20, 8, 40
	}),
	// Many watches that read history while their sources move.
	"movewatch": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.regions, a.splits = []int{4, 5}, []int{3}, 120, 100, 6, 30
		a.watches, a.window, a.reconcile, a.crash, a.partition = 200, 4<<10, 12, 10, 10
	}),
	// Regions that move right after they split.
	"splitmove": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.chase, a.regions, a.splits = []int{4}, []int{3}, 500, true, 8, 40
		a.txns, a.crash, a.partition, a.stalls, a.stopClock, a.flush, a.installs = 5, 5, 0, 0, 0, 15, 0
	}),
	// Leaders that are lost for good in the middle of a move.
	"lostleader": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.low, a.regions = []int{6, 7}, []int{3}, 120, 80, 5, 2
		a.loseLeader, a.raftLoss, a.stalls, a.crash, a.partition, a.ops = 2, 8, 30, 5, 5, 200
	}),
	// The number of replicas rises and falls.
	"replicas": resizing(),
	// Members and moves with buffers that overflow.
	"tinymembers": elastic(func(a *aim) { a.tiny, a.flush, a.regions, a.splits = true, 8, 3, 15 }),
	// Regions that split and merge under transactions and watches.
	"merge": merging(func(a *aim) { a.txns, a.watches, a.flush = 50, 60, 8 }),
	// The same with many leases.
	"mergeleases": merging(func(a *aim) {
		a.stores, a.regions, a.leases, a.ops, a.txns, a.probes = []int{3}, 4, 150, 200, 10, true
	}),
	// The same with compactions, short logs and streams that cross the network.
	"mergesnap": merging(func(a *aim) {
		a.stores, a.remote, a.flush, a.checkpoint, a.compact, a.locals, a.reads = []int{3}, true, 120, 8, 150, 2, 150
	}),
	// Neighbours on different stores, and watches on stores without replicas.
	"mergemoves": merging(func(a *aim) { a.stores, a.members, a.watches, a.window = []int{4, 5}, 25, 120, 4<<10 }),
	// Narrow watches that come and go on stores without replicas, while regions split, merge and move.
	"filters": merging(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.regions = []int{5, 6}, []int{3}, 40, 100, 4
		a.narrow, a.watches, a.window, a.ops, a.leases, a.crash, a.partition, a.compact = true, 100, 64<<10, 300, 0, 5, 5, 3
	}),
	// Wide watches on stores without replicas, whose directories lag behind their streams, while regions split, merge and move.
	"remotewatch": merging(func(a *aim) {
		a.stores, a.members, a.regions, a.remote, a.directories = []int{7}, 8, 4, true, 3
		a.watches, a.window, a.ops, a.txns, a.leases, a.crash, a.partition, a.compact = 60, 64<<10, 150, 30, 0, 3, 2, 5
	}),
	// Bursts of gets: local, on stores without replicas while regions split, merge and move, and with responses that end early.
	"gets":      vary(withGets),
	"getsmerge": merging(func(a *aim) { withGets(a); a.stores, a.members = []int{4, 5}, 25 }),
	"getstiny":  vary(func(a *aim) { withGets(a); a.tiny, a.stores, a.compact = true, []int{1, 3, 5}, 80 }),
	// Members that come and go meanwhile.
	"mergemembers": merging(func(a *aim) { a.stores, a.members, a.moves, a.peaks = []int{2, 3, 4}, 8, 40, []int{4, 5} }),
	// Large deletions: among watches, of leases, in snapshots, in either mode, and while regions change.
	"bulk": vary(func(a *aim) { a.bulk, a.wide, a.txns, a.watches, a.locals, a.transfer = true, 60, 80, 80, 3, 80 }),
	"bulkleases": vary(func(a *aim) {
		a.bulk, a.regions, a.leases, a.ops, a.hot, a.txns, a.restart = true, 2, 60, 300, 0, 10, 80
	}),
	"bulksnap": vary(func(a *aim) {
		a.bulk, a.wide, a.txns, a.flush, a.partition, a.installs, a.checkpoint, a.compact = true, 70, 100, 120, 60, 4, 8, 60
	}),
	"bulkone": vary(func(a *aim) {
		a.bulk, a.oneGroup, a.pd, a.wide, a.txns, a.flush, a.compact = true, true, 0, 60, 60, 90, 40
	}),
	"bulkconvert": converting(func(a *aim) { a.bulk, a.wide, a.txns, a.convert, a.interrupt = true, 60, 60, 6, 100 }),
	"bulkmerge": merging(func(a *aim) {
		a.bulk, a.wide, a.txns, a.stores, a.members, a.watches = true, 60, 50, []int{4, 5}, 25, 80
	}),
	// Large deletions that outlast the time between two requests for a leadership transfer.
	"bulklong": vary(func(a *aim) {
		a.bulk, a.wide, a.counting, a.live, a.txns, a.quiet, a.patience = true, 100, 250*time.Millisecond, 1, 10, 2000, 20
		a.ops, a.leases, a.watches, a.reads = 40, 0, 5, 20
	}),
	// Replicas that move and then lose their state, on stores that replay old directories when they start.
	"repair": elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves, a.regions = []int{4}, []int{3}, 80, 100, 3
		a.repairs, a.crash, a.restart, a.partition, a.checkpoint, a.reconcile = 1, 80, 80, 5, 1000, 1
	}),
	// Slow exports among frequent compactions, while replicas move.
	"export": elastic(func(a *aim) {
		a.stores, a.replicas, a.moves, a.exports, a.compact = []int{3, 4, 5}, []int{3}, 100, 100, 150
	}),
	// Direct attempts: with crashes and fences, with leases, while regions change, under contention, and in overload.
	"directfence": vary(func(a *aim) {
		a.direct, a.txns, a.regions, a.hot, a.writes, a.leases, a.transfer, a.fence = true, 200, 8, 0, 70, 3, 70, 40
	}),
	"directleases": vary(func(a *aim) { a.direct, a.txns, a.regions, a.live, a.leases, a.hot = true, 200, 3, 2, 60, 0 }),
	"directrevoke": vary(func(a *aim) { // few writes, so that many leases have keys in one region
		a.direct, a.regions, a.splits, a.leases, a.anew, a.ops, a.txns, a.hot, a.watches = true, 3, 10, 120, 30, 60, 10, 0, 10
	}),
	"directregister": vary(func(a *aim) { // short-lived leases, whose first puts go through routers
		a.direct, a.regions, a.splits, a.leases, a.anew, a.ops, a.txns, a.hot, a.watches = true, 4, 10, 200, 60, 20, 10, 0, 10
		a.firstPuts, a.routed = true, 60
	}),
	"directsplit": vary(func(a *aim) {
		a.direct, a.txns, a.splits, a.regions, a.flush, a.installs, a.checkpoint = true, 200, 100, 8, 120, 4, 8
	}),
	"directmerge": merging(func(a *aim) { a.direct, a.txns, a.stores, a.members = true, 100, []int{4, 5}, 25 }),
	"directlocks": vary(func(a *aim) {
		a.direct, a.quiet, a.wide, a.patience, a.live = true, 2600, 10, 20, 4
		a.txns, a.hot, a.ops, a.leases, a.watches, a.reads = 200, 40, 100, 80, 5, 20
	}),
	"directtiny": vary(func(a *aim) { a.direct, a.tiny, a.txns, a.stores, a.flush = true, true, 100, []int{1, 3}, 6 }),
	// Reads ahead of evaluation that are overtaken: by applies and elections, by splits and snapshots, and by merges.
	"ahead": vary(func(a *aim) { a.ahead, a.direct, a.txns, a.ops, a.hot, a.transfer = 40, true, 60, 400, 50, 30 }),
	"aheadsplit": vary(func(a *aim) {
		a.ahead, a.direct, a.bulk, a.splits, a.regions, a.flush, a.installs, a.checkpoint = 40, true, true, 100, 8, 120, 4, 8
	}),
	"aheadmerge": merging(func(a *aim) { a.ahead, a.direct, a.txns = 40, true, 60 }),
	// Early cuts: while pd's leader fails, while their entries are lost, among all else, and while members change.
	"early": vary(func(a *aim) {
		a.early, a.txns, a.pd, a.crash, a.transfer, a.partition, a.restart, a.reads = true, 0, 80, 20, 60, 20, 80, 150
		a.loseNotice, a.leases, a.fence, a.compact = 6, 5, 3, 3
	}),
	"earlylost": vary(func(a *aim) {
		a.early, a.loseEarly, a.txns, a.pd, a.crash, a.transfer, a.partition, a.restart = true, 4, 0, 80, 5, 20, 5, 80
		a.leases, a.fence, a.compact = 5, 3, 3
	}),
	"earlymixed": merging(func(a *aim) {
		a.early, a.loseEarly, a.loseNotice, a.stores, a.txns, a.flush, a.checkpoint = true, 20, 20, []int{3}, 10, 90, 8
		a.hasty, a.lateEarly = true, 3
	}),
	"earlymembers": elastic(func(a *aim) {
		a.early, a.loseEarly, a.loseNotice, a.stores, a.replicas, a.peaks, a.members, a.txns = true, 20, 20, []int{2, 3, 5}, []int{5}, []int{3, 4, 5}, 8, 5
		a.hasty, a.lateEarly = true, 3
	}),
	"earlyrepair": elastic(func(a *aim) {
		a.early, a.loseNotice, a.stores, a.replicas, a.moves, a.regions = true, 10, []int{3}, []int{3}, 100, 3
		a.repairs, a.crash, a.restart, a.partition, a.txns = 1, 60, 80, 5, 0
		a.hasty, a.lateEarly = true, 3
	}),
	"earlytiny": vary(func(a *aim) {
		a.early, a.loseEarly, a.loseNotice, a.tiny, a.txns, a.flush, a.checkpoint = true, 20, 20, true, 10, 60, 8
		a.hasty, a.lateEarly = true, 3
	}),
	// Batches that are early only while their store is short of CPU, which changes while they are in flight.
	"earlybatches": vary(func(a *aim) {
		a.early, a.direct, a.hasty, a.lateEarly, a.loseEarly, a.loseNotice = true, true, true, 3, 20, 20
		a.singleEarly, a.shortOfCPU, a.stores = true, shortOfCPUPeriod/2, []int{3}
	}),
	// Early cuts that are dropped all the time, among transactions and leases, with few other faults.
	"earlydrop": vary(func(a *aim) {
		a.early, a.hasty, a.lateEarly, a.loseEarly, a.loseNotice = true, true, 2, 20, 40
		a.crash, a.partition, a.transfer, a.stopClock, a.restart = 5, 3, 10, 0, 80
		a.ops, a.txns, a.leases, a.fence, a.compact = 120, 10, 10, 3, 5
	}),
	// Early cuts that decide transactions; while a voter is down for long; and before the loss of a region's quorum.
	"earlytxns": vary(func(a *aim) {
		a.early, a.direct, a.hasty, a.lateEarly, a.loseEarly, a.loseNotice = true, true, true, 10, 12, 20
		a.crash, a.partition, a.transfer, a.stopClock, a.restart = 5, 3, 5, 0, 80
		a.ops, a.txns, a.hot, a.leases, a.fence, a.compact = 20, 60, 0, 5, 3, 3
	}),
	"earlydown": vary(func(a *aim) {
		a.early, a.control, a.direct, a.loseEarly, a.loseNotice, a.stores, a.replicas = true, true, true, 30, 30, []int{3, 5}, []int{5}
		a.crash, a.partition, a.transfer, a.restart, a.flush, a.checkpoint = 8, 3, 5, 3, 90, 8
		a.txns, a.leases, a.fence, a.compact = 15, 5, 3, 3
	}),
	"earlyrecover": recovering(func(a *aim) {
		a.early, a.direct, a.loseEarly, a.loseNotice, a.stores, a.members, a.txns = true, true, 20, 20, []int{4, 5}, 10, 50
	}),
	"recover": recovering(func(a *aim) { a.members, a.txns = 3, 50 }),
	"recoverleases": recovering(func(a *aim) {
		a.members, a.leases, a.leave, a.ops, a.txns, a.watches = 3, 250, 200, 20, 5, 3
		a.cutOff, a.probes = true, true
	}),
	"recovermoves": recovering(func(a *aim) { a.members, a.regions, a.splits, a.merges = 30, 6, 60, 80 }),
	"recoverloss":  recovering(func(a *aim) { a.members, a.acceptLoss, a.leases = 3, true, 0 }),
	"recoverlossmoves": recovering(func(a *aim) {
		a.members, a.acceptLoss, a.leases, a.regions, a.splits, a.merges = 15, true, 0, 6, 60, 60
		a.lateSurvivor = true
	}),
	"recoverjoint": recovering(func(a *aim) {
		a.members, a.leases, a.ops, a.txns, a.watches = 30, 0, 30, 10, 5
		a.loseInChange = true
	}),
	// Stores with limited CPU under a flood: with idle stores beside them, with none, and with a region that loses its quorum.
	"overload":       overloaded(1, 4),
	"overloadwide":   overloaded(1, 6, 9),
	"overloadthree":  overloaded(1, 3),
	"overloadquorum": overloaded(7, 7),
	"overloadrate":   throttled(),
	// Stores that judge their health, over narrow links; see healthfaults.go.
	"healthfailover": judged(secondFailure, 3, 3),
	"healthcopy":     judged(quorumWaitsForCopies, 5, 5),
	"healthequal":    judged(plannedWork, 5, 3, 5, 5),
	"healthrolling":  judged(rollingScript, 5, 3, 5),
	"healthfaults":   judged(mixedFaults, 3, 3, 3, 5, 6),
	"healthwatch":    judged(saturation, 3, 6),
	"healthstop":     judged(askThenStop, 3, 5, 7),
	"healthrest":     judged(faultsThenRest, 3, 3, 5),
	// Routed requests whose responses are lost, or whose leaders change, so that their outcome is unknown.
	"unknown": vary(func(a *aim) {
		a.routed, a.ops, a.stores, a.loss, a.transfer, a.crash = 300, 30, []int{3, 5}, 20, 100, 40
	}),
	// Harsh faults in every run, and little load, so that there are many elections for their cost.
	"elections": vary(func(a *aim) {
		a.harsh, a.stores, a.replicas, a.transfer, a.stopClock = true, []int{3, 3, 5}, []int{3, 5}, 100, 0
		a.ops, a.txns, a.routed, a.watches, a.leases, a.reads = 100, 5, 5, 3, 3, 20
	}),
	// Many requests for few keys: pipelined entries, compares that wait (E4).
	"hot": vary(func(a *aim) { a.ops, a.burst, a.hot, a.logFlush = 400, 6, 85, 250 }),
}
