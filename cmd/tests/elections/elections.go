// Package elections counts the elections of a cluster from its logs. Braid must run with --log-level=debug.
package elections

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"

	"braid/cmd/tests/proc"
)

// Both systems use go.etcd.io/raft, so its log messages count elections the same way in both.
var (
	becameLeader = regexp.MustCompile(`became leader at term (\d+)`)
	timeoutNow   = regexp.MustCompile(`\[term (\d+)\] received MsgTimeoutNow from`)
)

// groupTerm is a term of a Raft group. etcd's only group is 0.
type groupTerm struct{ group, term uint64 }

// Terms holds the terms that had a leader, and whether a leadership transfer began them.
type Terms map[groupTerm]bool

// Read returns the terms so far.
func Read(nodes []*proc.Node) (Terms, error) {
	t := Terms{}
	for _, node := range nodes {
		log, err := os.ReadFile(node.LogPath())
		if err != nil {
			return nil, err
		}
		if err := t.add(log); err != nil {
			return nil, fmt.Errorf("%s: %w", node.LogPath(), err)
		}
	}
	if len(t) == 0 {
		return nil, fmt.Errorf("cannot count elections: no log has a line that matches %q", becameLeader)
	}
	return t, nil
}

// add records the terms that one node won.
func (t Terms) add(log []byte) error {
	asked := map[groupTerm]bool{}
	for line := range bytes.Lines(log) {
		won := becameLeader.FindSubmatch(line)
		match := won
		if match == nil {
			match = timeoutNow.FindSubmatch(line)
		}
		if match == nil || !bytes.HasSuffix(line, []byte("\n")) { // the last line may be incomplete
			continue
		}
		var entry struct{ Group uint64 }
		if err := json.Unmarshal(line, &entry); err != nil {
			return err
		}
		term, err := strconv.ParseUint(string(match[1]), 10, 64)
		if err != nil {
			return err
		}
		if won != nil {
			t[groupTerm{entry.Group, term}] = asked[groupTerm{entry.Group, term}]
		} else {
			asked[groupTerm{entry.Group, term + 1}] = true
		}
	}
	return nil
}

// Since counts the new terms of the group that had the most. One failed node costs etcd one election,
// and Braid one in each group that the node led, all at the same time. A region that a split creates
// replaces no leader with its first one, so that is not counted.
func (t Terms) Since(before Terms) (elections, transfers int) {
	elected, transferred := map[uint64]int{}, map[uint64]int{}
	first := map[uint64]uint64{}
	for gt := range t {
		if term, ok := first[gt.group]; !ok || gt.term < term {
			first[gt.group] = gt.term
		}
	}
	for gt, transfer := range t {
		if _, old := before[gt]; old || gt.term == first[gt.group] {
			continue
		}
		if transfer {
			transferred[gt.group]++
		} else {
			elected[gt.group]++
		}
		elections, transfers = max(elections, elected[gt.group]), max(transfers, transferred[gt.group])
	}
	return elections, transfers
}
