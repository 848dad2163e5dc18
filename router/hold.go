package router

import (
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// fenceHold delays further changes of the settings once one has restarted a write (F7). Its request's goroutine owns it.
type fenceHold struct {
	take    func() (release func()) // Options.HoldFence
	release func()                  // nil unless it is held
	// suspect is set if the last attempt may have failed because a fence above failedUnder was raised.
	suspect     bool
	failedUnder pdpb.Fence
}

// onRefusal takes the code of a try that had no effect.
func (h *fenceHold) onRefusal(code regionpb.Code) {
	if code == regionpb.FenceRaised || code == regionpb.VoidByFence {
		h.hold()
	}
}

// onFailure takes the error of an attempt, and the fence that permitted it. A raise also clears locks and aborts
// prepares (F3), whose errors do not name it. An unavailable region is another cause, and must not delay changes.
func (h *fenceHold) onFailure(err error, fence pdpb.Fence) {
	h.onRefusal(codeOf(err))
	h.suspect = !moved(err)
	h.failedUnder = fence
}

// onPermit takes the fence that permits the next attempt.
func (h *fenceHold) onPermit(fence pdpb.Fence) {
	if h.suspect && fence != h.failedUnder {
		h.hold()
	}
}

func (h *fenceHold) hold() {
	if h.release == nil && h.take != nil {
		h.release = h.take()
	}
}

func (h *fenceHold) end() {
	if h.release != nil {
		h.release()
		h.release = nil
	}
}
