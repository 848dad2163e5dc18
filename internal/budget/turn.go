package budget

import (
	"hash/crc32"
	"time"
)

const (
	// flowsMax is the number of flows that are told apart. Those with the same hash share their turns.
	flowsMax = 4096
	// turnMax ends the turn of a very long read, or of one whose region is not responding. The read goes on.
	turnMax = time.Second
)

// SetFlow makes the account's large reads take turns with the others of a flow. It must precede any other use.
// A request that holds locks must not have a flow.
func (a *Account) SetFlow(name []byte) { a.flow = 1 + crc32.ChecksumIEEE(name)%flowsMax }

// EndTurn lets the flow's next large read start while this one waits for the network, which takes no local CPU.
func (a *Account) EndTurn() {
	if a == nil || a.flow == 0 {
		return
	}
	p := a.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if a.turn != nil {
		p.endTurnLocked(a)
		p.wakeLocked()
	}
}

// needsTurnLocked exempts the priority, for which the holders of the turns may be waiting.
func (p *Pool) needsTurnLocked(c claim) bool {
	a := c.account
	return c.page && a.flow != 0 && p.turns != nil && !a.hadTurn && a != p.priority
}

func (p *Pool) mayTurnLocked(c claim) bool {
	return !p.needsTurnLocked(c) || int(p.turns[c.account.flow]) < p.limits.Turns
}

func (p *Pool) takeTurnLocked(c claim) {
	if !p.needsTurnLocked(c) {
		return
	}
	a := c.account
	var turn *time.Timer
	turn = time.AfterFunc(turnMax, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		switch {
		case a.turn != turn:
		case a.waiter != nil && p.withinShareLocked(a): // the next would only wait for memory too, and hold some
			turn.Reset(turnMax)
		default:
			p.endTurnLocked(a)
			p.wakeLocked()
		}
	})
	a.turn, a.hadTurn = turn, true
	p.turns[a.flow]++
}

func (p *Pool) endTurnLocked(a *Account) {
	if a.turn != nil {
		a.turn.Stop()
		a.turn = nil
		p.turns[a.flow]--
	}
}
