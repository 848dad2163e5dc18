package gateway

import (
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
)

// UnitMeter counts what key-value requests cost in the units of rates, whether or not their keys have a rate. Neither
// method may block.
type UnitMeter interface {
	// Observing reports whether costs are wanted now. Computing one takes a pass over the response.
	Observing() bool
	// ObserveUnits takes the first key of a request, and its cost or that of one chunk of its response.
	ObserveUnits(key []byte, units int64)
}

// oneTenant charges all keys to the same tenant.
type oneTenant struct{ Rater }

func (oneTenant) Rate([]byte) (admission.Charge, bool) { return admission.Charge{}, true }

// observeUnits reports a request that was admitted. resp is nil if it failed.
func (s *Server) observeUnits(req, resp proto.Message) {
	if s.cfg.Units == nil || !s.cfg.Units.Observing() {
		return
	}
	c := costs{rater: oneTenant{}}
	c.add(req, resp)
	if len(c.charges) > 0 {
		key, _ := firstKey(req)
		s.cfg.Units.ObserveUnits(key, c.unitsOf(0))
	}
}
