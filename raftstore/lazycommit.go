package raftstore

// CommitMachine is a StateMachine that can suspend GroupConfig.LazyCommit.
type CommitMachine interface {
	// NeedsCommit reports whether followers wait for the commit index. It may run concurrently with detached work.
	NeedsCommit() bool
}

func (g *Group) lazyCommit() bool {
	m, ok := g.cfg.Machine.(CommitMachine)
	return g.cfg.LazyCommit && !(ok && m.NeedsCommit())
}
