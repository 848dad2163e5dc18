package placement

import (
	"cmp"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

// requestsMax bounds the requests in flight. The rest are dropped, and planned again.
const requestsMax = 2048

// Request is one call that a round needs. Exactly one field is set.
type Request struct {
	Stats   *StatsPoll
	Split   *Split
	Poll    *Poll
	Command *pdpb.Command
	Step    *Step
}

// Response is the result of a Request. It is zero if the request failed or returns nothing.
type Response struct {
	Stats   *statspb.StoreStats
	Split   *statspb.SplitResponse
	Reports []pdpb.GroupReport
}

// requestKey names a request of which only one is in flight.
type requestKey struct {
	command      pdpb.CommandKind
	stats        raftid.StoreID
	split        raftid.GroupID
	poll, member raftid.StoreID
	group        raftid.GroupID
	epoch        uint64
}

func (q Request) key() requestKey {
	switch {
	case q.Stats != nil:
		return requestKey{stats: q.Stats.Store}
	case q.Split != nil:
		return requestKey{split: raftid.GroupID(q.Split.Request.Region)}
	case q.Poll != nil:
		return requestKey{poll: q.Poll.Store}
	case q.Command != nil:
		return requestKey{command: q.Command.Kind, member: q.Command.Member, group: cmp.Or(q.Command.Merge.Left, q.Command.Move.Group)}
	}
	return requestKey{group: q.Step.Group, epoch: q.Step.Change.Epoch}
}

// Runner turns rounds into requests and tracks those in flight. Its owner sends each request on its own, so that a
// slow store holds up no other. It is not safe for concurrent use.
type Runner struct {
	self     raftid.StoreID
	memory   *Memory
	inFlight map[requestKey]bool
}

// NewRunner returns the runner of a store, which plans with memory.
func NewRunner(self raftid.StoreID, memory *Memory) *Runner {
	return &Runner{self: self, memory: memory, inFlight: map[requestKey]bool{}}
}

// Active reports whether the store should plan, given a view whose Self is the leader of the placement group. If
// not, it clears the memory, which would be out of date when the store leads again.
func (r *Runner) Active(v View) bool {
	active := v.Self == r.self && v.Directory != nil && len(v.Directory.Regions) > 0
	if !active {
		*r.memory = Memory{}
	}
	return active
}

// Next plans a round for an Active view, and returns those of its requests that are not in flight already. The
// owner must call Complete once for each, at the latest after a timeout: until then it is not repeated.
func (r *Runner) Next(v View, now time.Duration) (Round, []Request) {
	round := Plan(v, r.memory, now)
	return round, r.start(&round)
}

func (r *Runner) start(round *Round) (requests []Request) {
	add := func(q Request) {
		if key := q.key(); !r.inFlight[key] && len(r.inFlight) < requestsMax {
			r.inFlight[key] = true
			requests = append(requests, q)
		}
	}
	for i := range round.Stats {
		add(Request{Stats: &round.Stats[i]})
	}
	for i := range round.Splits {
		add(Request{Split: &round.Splits[i]})
	}
	for i := range round.Polls {
		add(Request{Poll: &round.Polls[i]})
	}
	for i := range round.Commands {
		add(Request{Command: &round.Commands[i]})
	}
	for i := range round.Steps {
		add(Request{Step: &round.Steps[i]})
	}
	return requests
}

// Complete ends a request, and passes its response to the memory.
func (r *Runner) Complete(q Request, resp Response) {
	delete(r.inFlight, q.key())
	switch {
	case resp.Stats != nil:
		r.memory.ObserveStats(q.Stats.Store, resp.Stats)
	case resp.Split != nil:
		r.memory.ObserveSplit(q.Split.Request, resp.Split)
	default:
		r.memory.Observe(resp.Reports)
	}
}
