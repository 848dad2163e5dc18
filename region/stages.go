package region

import "braid/internal/stage"

// enter moves the proposal's requests forward to a stage.
func (p *proposal) enter(s stage.Stage) {
	if s <= p.stage {
		return
	}
	p.stage = s
	for _, c := range p.cmds {
		c.trace.Enter(s)
	}
}

// advanceStages tells the requests in flight how far their entries are committed and ordered.
func (ld *leader) advanceStages() {
	if ld.inflight.empty() {
		return
	}
	committed, ordered := ld.log.Committed(), ld.log.Ordered()
	for _, p := range ld.inflight.list {
		switch {
		case p.index <= ordered:
			p.enter(stage.Apply)
		case p.index <= committed:
			p.enter(stage.Order)
		default:
			return
		}
	}
}
