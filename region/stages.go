package region

import "braid/router/stage"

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
func (r *Replica) advanceStages() {
	if r.inflight.empty() {
		return
	}
	ordered := r.in.committed // a single group orders each entry as it applies it
	if !r.in.own {
		ordered = r.in.items[r.in.Wanted()-1].Upto
	}
	for _, p := range r.inflight.list {
		switch {
		case p.index <= ordered:
			p.enter(stage.Apply)
		case p.index <= r.in.committed:
			p.enter(stage.Order)
		default:
			return
		}
	}
}
