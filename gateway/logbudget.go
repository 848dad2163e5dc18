package gateway

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

// A kind of per-request log line gets a burst, and then one line for each interval.
const (
	logBurst    = 100
	logInterval = time.Second
)

// logBudget limits one kind of log line. Under overload every request is slow, and logging each would take the CPU
// that is lacking. It is safe for concurrent use.
type logBudget struct {
	limiter *rate.Limiter
	omitted atomic.Int64
}

func newLogBudget() *logBudget {
	return &logBudget{limiter: rate.NewLimiter(rate.Every(logInterval), logBurst)}
}

// take reports whether a line may be written. The field counts the lines that were omitted before it.
func (b *logBudget) take() (zap.Field, bool) {
	if !b.limiter.Allow() {
		b.omitted.Add(1)
		return zap.Skip(), false
	}
	if n := b.omitted.Swap(0); n > 0 {
		return zap.Int64("similar-lines-omitted", n), true
	}
	return zap.Skip(), true
}
