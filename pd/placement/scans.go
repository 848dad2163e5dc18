package placement

import "time"

const (
	// keysPerFreeRead gives each region two free passes over its keys, since stores count a read for each 32 keys.
	keysPerFreeRead = 16
	// allowanceTicks is the time in which an allowance returns. It is long enough that a steady load on a full region
	// loses only about the least load of a part.
	allowanceTicks = 600
)

// scanAllowance keeps backups and long lists out of the load (K5). They are a hot spot that leaves each region before
// a copy could help.
type scanAllowance struct {
	spent float64 // from 0 to 1
}

// excess takes one tick's reads per second, and returns those that count as load.
func (a *scanAllowance) excess(reads float64, keys uint64, tick time.Duration) float64 {
	if keys == 0 {
		return reads
	}
	a.spent = max(0, a.spent-1.0/allowanceTicks)
	whole := float64(keys) / keysPerFreeRead / tick.Seconds() // the rate that spends it in one tick
	free := min(reads, whole*(1-a.spent))
	a.spent = min(1, a.spent+free/whole)
	return reads - free
}
