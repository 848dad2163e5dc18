package transport

import "time"

// backlogMeter estimates the bytes that queue on one stream of frames. Most of them wait in the kernel or in the
// network, where they cannot be counted. But pings wait behind them, so they are the rate of sending times the delay of
// a ping beyond the fastest one, as in TCP Vegas.
type backlogMeter struct {
	shortest time.Duration // round trip
	// As of the last response: its time, the bytes sent until then, and the estimate.
	at       time.Duration
	sent     uint64
	estimate uint64
}

// observe takes the round trip of a ping and the total of sent bytes. It returns the lower of the last two estimates,
// because one ping may meet a burst or a pause.
func (m *backlogMeter) observe(now, took time.Duration, sent uint64) uint64 {
	last := *m
	if last.at == 0 {
		*m = backlogMeter{shortest: took, at: now, sent: sent}
		return 0
	}
	m.shortest, m.at, m.sent = min(last.shortest, took), now, sent
	// Pings that were held up together return together, and the time between them says nothing about the rate.
	period := max(now-last.at, took, 1)
	rate := float64(sent-last.sent) / period.Seconds()
	m.estimate = uint64(rate * (took - m.shortest).Seconds())
	return min(m.estimate, last.estimate)
}
