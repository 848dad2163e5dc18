// Package history generates key-value traffic, records what its clients see, and checks the record.
package history

import "time"

const checkTimeout = 3 * time.Minute

// Checkers each return the violations in a history.
var Checkers = []struct {
	Name  string
	Check func(*History) []string
}{
	{"order", CheckOrder},
	{"keys", func(h *History) []string { return CheckKeys(h, checkTimeout) }},
	{"etcd", func(h *History) []string { return CheckEtcd(h.withoutBursts(), checkTimeout) }},
}
