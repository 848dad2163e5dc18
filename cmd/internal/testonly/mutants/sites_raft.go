package main

var raftSites = []site{
	// E1: followers forward proposals to their leader. The data is copied, because its caller reuses the buffer.
	// The mutant has more sites in region.
	{"forward", "raftstore/group.go", "startRaft", never("DisableProposalForwarding: true")},
	{"forward", "raftstore/group.go", "accepted", first("if t == raftpb.MsgProp { return true }")},
	{"forward", "raftstore/handle.go", "Propose", first("if g.state != raft.StateLeader && g.lead != raft.None && g.rn.Propose(append([]byte(nil), data...)) == nil { g.wake(); return g.last + 1, g.term, nil }")},
	// B6: replicas without state do not vote.
	{"nouninit", "raftstore/group.go", "step", after("t := ", "if g.uninitialized && (t == raftpb.MsgVote || t == raftpb.MsgPreVote) { return }")},
	// I8: acknowledgements leave before the log is durable.
	{"earlyack", "raftstore/ready.go", "respond", always("token <= g.durable")},
	// D7: a candidate requests votes before its term and log are durable.
	{"earlyvote", "raftstore/ready.go", "drain", never("m.GetType() == raftpb.MsgVote")},
	// Y1: a cut may be early although the followers alone could not commit it.
	{"earlywhilebehind", "raftstore/early.go", "VotersKeepUp", always("heirs >= quorum")},

	// G1: replicas outside the known configuration get no responses.
	{"nosenderaddress", "raftstore/group.go", "Process", skip("g.learnAddresses(in.Senders)")},
	// G2: a change that was planned for another epoch is accepted.
	{"noepochcheck", "raftstore/reconfig/driver.go", "propose", after("old := ", "q.change.Epoch = old.Epoch")},
	// G3, K1: the configuration changes whatever the condition of the replicas.
	{"nocopycheck", "raftstore/reconfig/check.go", "check", first("return nil")},
	// G3: the commit index of a configuration change is not written until the next record.
	{"volatileconfcommit", "raftstore/confchange.go", "applyConfChange", never("g.log.Hard().Commit < g.confIndex")},
	// G5: the log is truncated without regard to snapshots in flight.
	{"truncatebehind", "raftstore/catchup.go", "truncationLimit", first("return math.MaxUint64")},
	// G6: only leaders announce that a configuration change is committed.
	{"nocommitinelections", "raftstore/confchange.go", "shareConfCommit", skip("g.sendCommitted(")},

	// K9: a last choice stays out of elections, like a leader that has stepped down.
	{"lastchoiceabstains", "raftstore/leadership.go", "abstains", or("l.tenure.Abstains(g.voterStandings())", "g.isLastChoice() && l.tenure.MayAbstain()")},
	{"lastchoiceabstains", "raftstore/standing/tenure.go", "", declare("func (t *Tenure) MayAbstain() bool { return t.leaderless < abstainTimeouts*t.ElectionTicks }")},
	// K10: a leader steps down without regard to who could take over.
	{"yieldtonobody", "raftstore/standing/tenure.go", "Yield", never("!voters.othersCanElect()")},
	{"yieldtonobody", "raftstore/standing/tenure.go", "Yield", never("voters.WaitsForCopy()")},
	{"yieldtonobody", "raftstore/standing/tenure.go", "hasHeir", first("return true")},
	// K11: a leader steps down although the quorum only waits for a copy.
	{"yieldduringcopy", "raftstore/standing/tenure.go", "Yield", never("voters.WaitsForCopy()")},
	{"yieldduringcopy", "raftstore/offer.go", "serveOffer", never("g.voterStandingsAtLeader().WaitsForCopy()")},
	// K12: every restart counts as a crash.
	{"plannedrestarts", "raftstore/standing/history.go", "Stop", before("return h", "h.Running = true")},
	// K13: complaints under load prolong a penalty of any cause.
	{"renewpenalty", "raftstore/standing/judge.go", "weighComplaints", always("j.penalty.cause == Slow")},
	// K14: a member reports PD's index while its regions catch up.
	{"showindex", "raftstore/standing/index.go", "Shown", first("return actual")},
}
