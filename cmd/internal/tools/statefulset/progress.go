package statefulset

import (
	"time"

	"go.uber.org/zap"
)

const repeatInterval = 10 * time.Second

// progressLog reports what a retry loop is doing, without a line for every attempt.
type progressLog struct {
	log *zap.Logger

	last   string
	failed bool
	at     time.Time
}

func (p *progressLog) report(doing string, problem error) {
	recent := doing == p.last && time.Since(p.at) < repeatInterval
	if recent && (problem == nil || p.failed) {
		return
	}
	p.last, p.failed, p.at = doing, problem != nil, time.Now()
	p.log.Info(doing, zap.Error(problem))
}
