package large

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// tolerance is how far a node may be from the mean. The scheduler starts to balance at 10%.
const tolerance = 0.15

// schedulerActivity follows braid operator list.
type schedulerActivity struct {
	started  uint64
	lastBusy time.Time
}

// poll reports whether the scheduler has had an operator since the last call. The first call reports true.
func (a *schedulerActivity) poll(c *tc.Cluster) (busy bool) {
	list := tc.Parse[struct {
		Started   uint64
		Operators []struct{}
	}](c.T, c.Admin("operator", "list", "-o", "json"))
	busy = a.lastBusy.IsZero() || list.Started != a.started || len(list.Operators) > 0
	if busy {
		a.started, a.lastBusy = list.Started, time.Now()
	}
	return busy
}

// holdings returns the MiB and the leaders of each node, as the scheduler sees them.
func holdings(c *tc.Cluster) (mebibytes, leaders []float64) {
	type store struct{ Bytes, Leaders float64 }
	for _, s := range tc.Parse[struct{ Stores []store }](c.T, c.Admin("scheduler", "status", "-o", "json")).Stores {
		mebibytes = append(mebibytes, s.Bytes/mib)
		leaders = append(leaders, s.Leaders)
	}
	return mebibytes, leaders
}

func total(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}

// deviation returns the largest distance of a value from the mean, as a share of the mean.
func deviation(values []float64) float64 {
	mean := total(values) / float64(len(values))
	return max(slices.Max(values)/mean-1, 1-slices.Min(values)/mean)
}

func checkEven(what string, values []float64, nodes int) error {
	if len(values) != nodes || total(values) == 0 || deviation(values) > tolerance {
		return fmt.Errorf("the %s of the %d nodes are not within %.0f%% of their mean: %.1f", what, nodes, 100*tolerance, values)
	}
	return nil
}

// growUnderSteadyLoad requires that growth evens out bytes and leaders, and then ends.
func (s *stage) growUnderSteadyLoad() {
	s.settle()
	dealt := make([]float64, grownNodes)
	for i := range s.regions() {
		dealt[i%grownNodes]++
	}
	divisible := deviation(dealt) <= tolerance
	if !divisible {
		s.miss("balance is not judged, since %.0f regions are too few for %d nodes; raise -scale or lower -region-mib", total(dealt), grownNodes)
	}
	s.addMembers()
	mebibytes, leaders := holdings(s.c)
	s.note("bytes, furthest from the mean", 100*deviation(mebibytes), "%")
	s.note("leaders, furthest from the mean", 100*deviation(leaders), "%")
	if err := errors.Join(checkEven("MiB", mebibytes, grownNodes), checkEven("leaders", leaders, grownNodes)); err != nil && divisible {
		s.t.Error(err)
	}

	s.doing("checking that nothing moves for %v", *quiet)
	started := s.scheduler.started
	tc.Must(s.t, proc.Wait(s.ctx, *quiet))
	if s.scheduler.poll(s.c) {
		s.t.Errorf("the scheduler had started %d operators when it settled, and %d after another %v", started, s.scheduler.started, *quiet)
	}
}
