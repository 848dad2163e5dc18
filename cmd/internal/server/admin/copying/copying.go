// Package copying presents the progress of replica copies, so that every command and the status page say the same.
package copying

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/background"
)

// Progress is the JSON form of the scheduler's progress.
type Progress struct {
	CopiesLeft     uint64  `json:"copiesLeft"`
	BytesLeft      uint64  `json:"bytesLeft"`
	BytesCopied    uint64  `json:"bytesCopied"`
	BytesPerSecond float64 `json:"bytesPerSecond"`
	SecondsLeft    float64 `json:"secondsLeft,omitempty"` // unless it is unknown
	Balanced       bool    `json:"balanced"`
	HeldBack       string  `json:"heldBack,omitempty"`
	Summary        string  `json:"summary"`
}

// From returns nil for nil: the scheduler did not respond, or is of a release that reports no progress.
func From(p *adminpb.CopyProgress) *Progress {
	if p == nil {
		return nil
	}
	return &Progress{p.Left.GetCopies(), p.Left.GetBytes(), p.BytesCopied, p.BytesPerSecond, p.SecondsLeft, p.Balanced, p.HeldBack, summary(p)}
}

// Line returns the summary with a newline, or "" for nil.
func Line(p *adminpb.CopyProgress) string {
	if p == nil {
		return ""
	}
	return summary(p) + "\n"
}

func summary(p *adminpb.CopyProgress) string {
	if p.HeldBack == "" {
		return advance(p)
	}
	return advance(p) + "; " + background.Cause(p.HeldBack).Describe()
}

func advance(p *adminpb.CopyProgress) string {
	switch {
	case p.Balanced && p.EmptyStores > 0:
		return fmt.Sprintf("no replicas are being copied; balancing is complete; there is too little data to spread to the %d empty store(s)", p.EmptyStores)
	case p.Balanced:
		return "no replicas are being copied; balancing is complete"
	case !Unfinished(p):
		return "no replicas are being copied"
	}
	text := fmt.Sprintf("copying replicas: %s copied, %s left", humanize.IBytes(p.BytesCopied), Backlog(p.Left))
	rate := fmt.Sprintf(", %s/s", humanize.IBytes(uint64(p.BytesPerSecond)))
	if p.Left.GetCopies() == 0 {
		text, rate = fmt.Sprintf("no replicas are being copied; %d new replica(s) have yet to become voters", p.Nonvoting), ""
	}
	if p.SecondsLeft == 0 {
		return text + "; time left unknown"
	}
	left := max(time.Second, time.Duration(p.SecondsLeft*float64(time.Second)).Round(time.Second))
	return fmt.Sprintf("%s%s, about %v to go", text, rate, left)
}

// Unfinished reports whether replicas have yet to be copied, or to become voters after their copy. p may be nil.
func Unfinished(p *adminpb.CopyProgress) bool {
	return p.GetLeft().GetCopies() > 0 || p.GetNonvoting() > 0
}

// Backlog describes replicas that remain to be copied.
func Backlog(b *adminpb.Backlog) string {
	return fmt.Sprintf("%s in %d replica(s)", humanize.IBytes(b.GetBytes()), b.GetCopies())
}

// Incoming is the JSON form of what a store has yet to receive.
type Incoming struct {
	Copies uint64 `json:"copies"`
	Bytes  uint64 `json:"bytes"`
}

// IncomingFrom returns nil for nil.
func IncomingFrom(b *adminpb.Backlog) *Incoming {
	if b == nil {
		return nil
	}
	return &Incoming{b.Copies, b.Bytes}
}
