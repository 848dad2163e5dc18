package large

import (
	"bytes"
	"encoding/json"
	"os"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// copiedMax limits what a change of members copies, as a multiple of the least possible.
const copiedMax = 1.25

// keysByStore returns the number of keys that each node holds.
func (s *stage) keysByStore() map[string]int64 {
	held := map[string]int64{}
	for _, r := range s.regions() {
		keys := s.count(r.keys)
		for _, p := range r.Peers {
			held[p.StoreName] += keys
		}
	}
	return held
}

// receivedCopies returns the group of each snapshot that a member has received since a time. The logs also show the
// copies that were dropped again.
func (s *stage) receivedCopies(since time.Time) (groups []uint64) {
	for _, n := range s.nodes {
		for line := range bytes.Lines(tc.Value(os.ReadFile(n.LogPath()))(s.t)) {
			if !bytes.Contains(line, []byte(`"msg":"snapshot received"`)) {
				continue
			}
			var entry struct {
				Time  time.Time `json:"ts"`
				Group uint64
			}
			tc.Must(s.t, json.Unmarshal(line, &entry))
			if entry.Time.After(since) {
				groups = append(groups, entry.Group)
			}
		}
	}
	return groups
}

// rememberRegions records the regions' keys. One that is copied and then merged is in no later list.
func (s *stage) rememberRegions() {
	for _, r := range s.regions() {
		s.regionKeys[r.ID] = r.keys
	}
	s.regionsListed = time.Now()
}

// noteCopies measures work that makes the scheduler copy replicas, until the cluster has settled. The work cannot copy
// fewer keys than least.
func (s *stage) noteCopies(name string, m meter, least int64, work func()) {
	const pdGroup = 1
	s.rememberRegions()
	began := time.Now()
	c := m.measure(func() {
		work()
		s.note(name+", time of the commands", time.Since(began).Seconds(), "s")
		s.settle()
	})
	s.note(name+", time until balanced", s.scheduler.lastBusy.Sub(began).Seconds(), "s")
	s.rememberRegions()
	var copied int64
	for _, group := range s.receivedCopies(began) {
		keys, known := s.regionKeys[group]
		switch {
		case known:
			copied += s.count(keys)
		case group != pdGroup:
			s.t.Errorf("region %d was copied, but its size is unknown because it began and ended meanwhile", group)
		}
	}
	gibPerKey := float64(s.state.Bytes) / float64(s.keys) / gib
	s.note(name+", keys and values copied", float64(copied)*gibPerKey, "GiB")
	s.note(name+", the least possible", float64(least)*gibPerKey, "GiB")
	if least > 0 && float64(copied) > copiedMax*float64(least) {
		s.miss("%s copied %.2f times the least possible, over %v", name, float64(copied)/float64(least), copiedMax)
	}
	if copied > 0 {
		s.add(c.cpuPer(name+", CPU per key", copied, keyGrowthMax))
	}
}
