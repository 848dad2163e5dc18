package placement

import "time"

const (
	// keysPerFreeRead gives each region two free passes over its keys, since stores count a read for each 32 keys.
	keysPerFreeRead = 16
	// allowanceTicks is the time in which an allowance returns, and over which the usual rate is averaged. It is long
	// beside a slow scan of one region.
	allowanceTicks = 600
)

// scanAllowance keeps backups and long lists out of the load (K5). They are a hot spot that leaves each region before
// a copy could help.
type scanAllowance struct {
	spent float64 // from 0 to 1
	// usual is the average of the reads per second over ticks. Only reads above it spend the allowance, or a steady
	// load would leave none for a scan.
	usual float64
	ticks int
}

// load takes one tick's reads per second, and returns those that count as load.
func (a *scanAllowance) load(reads float64, keys uint64, tick time.Duration) float64 {
	a.ticks = min(a.ticks+1, allowanceTicks)
	a.usual += (reads - a.usual) / float64(a.ticks)
	a.spent = max(0, a.spent-1.0/allowanceTicks)
	if keys == 0 || reads <= a.usual {
		return reads
	}
	whole := float64(keys) / keysPerFreeRead / tick.Seconds() // the rate that spends it in one tick
	free := min(reads-a.usual, whole*(1-a.spent))
	a.spent = min(1, a.spent+free/whole)
	return reads - free
}
