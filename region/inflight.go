package region

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// proposal is an entry that was proposed here and whose clients wait (E6): keyed by index and
// term, because another term's entry may be applied at its index.
type proposal struct {
	index, term uint64
	cmds        []*command
	prepares    []deciding
	meta        *metaWrite
	split       *Split
	bytes       int
	stage       stage.Stage // of its commands

	participants []pdpb.RegionID // of its first prepare
}

// fail answers all clients with err.
func (p *proposal) fail(err *regionpb.Error) {
	for _, c := range p.cmds {
		c.reply(nil, err)
	}
	for _, d := range p.prepares {
		d.reply(0, err)
	}
	if p.meta != nil {
		p.meta.done(err)
	}
	if p.split != nil {
		p.split.Reply(err)
	}
}

// inflight holds the leader's proposals in log order, until the applier takes them.
type inflight struct {
	list  []*proposal
	bytes int
}

func (f *inflight) empty() bool { return len(f.list) == 0 }

func (f *inflight) push(p *proposal) {
	f.list = append(f.list, p)
	f.bytes += p.bytes
}

// take removes and returns the proposal at index, and those below it: another entry was applied
// in their place.
func (f *inflight) take(index uint64) (at *proposal, passed []*proposal) {
	passed = f.below(index)
	if len(f.list) > 0 && f.list[0].index == index {
		at = f.list[0]
		f.bytes -= at.bytes
		f.list[0] = nil
		f.list = f.list[1:]
	}
	return at, passed
}

// below removes and returns the proposals below index.
func (f *inflight) below(index uint64) []*proposal {
	return f.removeWhile(func(p *proposal) bool { return p.index < index })
}

// superseded removes and returns the proposals that can no longer be committed, once an entry of a term has been
// applied: terms never fall along a log.
func (f *inflight) superseded(term uint64) []*proposal {
	return f.removeWhile(func(p *proposal) bool { return p.term < term })
}

// removeWhile removes and returns the oldest proposals, up to the first that does not match.
func (f *inflight) removeWhile(matches func(*proposal) bool) []*proposal {
	n := 0
	for ; n < len(f.list) && matches(f.list[n]); n++ {
		f.bytes -= f.list[n].bytes
	}
	out := append([]*proposal(nil), f.list[:n]...)
	f.list = slices.Delete(f.list, 0, n)
	return out
}

// drain removes everything.
func (f *inflight) drain() []*proposal { return f.removeWhile(func(*proposal) bool { return true }) }

// answer is a reply that waits for its batch to be visible.
type answer struct {
	cmd   *command
	meta  *metaWrite
	split *Split
	resp  *pb.TxnResponse
	err   *regionpb.Error
	// prepare is the reply of a prepare, with rev.
	prepare func(mvcc.Revision, error)
	rev     mvcc.Revision
}

// answers are what one application has to say, in the order of its commands.
type answers []answer

var answersPool = sync.Pool{New: func() any { return new(answers) }}

// answersKeptMax is for how many answers room is kept.
const answersKeptMax = 1024

// Run implements raftstore.Deferred: it sends the answers and gives their room back.
func (a *answers) Run() {
	for i := range *a {
		(*a)[i].send()
	}
	clear(*a)
	if *a = (*a)[:0]; cap(*a) <= answersKeptMax {
		answersPool.Put(a)
	}
}

func (a *answer) send() {
	switch {
	case a.prepare != nil && a.err != nil:
		a.prepare(0, a.err)
	case a.prepare != nil:
		a.prepare(a.rev, nil)
	case a.meta != nil && a.err != nil:
		a.meta.done(a.err)
	case a.meta != nil:
		a.meta.done(nil)
	case a.split != nil && a.err != nil:
		a.split.Reply(a.err)
	case a.split != nil:
		a.split.Reply(nil)
	case a.err != nil:
		a.cmd.reply(nil, a.err)
	default:
		a.cmd.reply(a.resp, nil)
	}
}

// settle numbers a command at its place in the order and makes its answer. before is the last
// revision given out before it.
func (c *command) settle(before mvcc.Revision) answer {
	if len(c.effects) > 0 {
		c.num.rev = before + 1
	}
	if c.fault != nil {
		return answer{cmd: c, err: c.fault}
	}
	return answer{cmd: c, resp: c.tmpl.fill(before)}
}
