package host

import (
	"fmt"

	"braid/internal/raftid"
)

// CheckTransfer returns an error if a group's leader must refuse a transfer that the scheduler or an administrator
// requests: a long attempt would lose its locks and start over (T10). A store that is stopping, or whose stream from
// pd has stalled, transfers without this check.
func (h *Host) CheckTransfer(group raftid.GroupID) error {
	if r := h.Get(group); r != nil && r.Stats().Pinned {
		return fmt.Errorf("region %d is locked by a large operation", group)
	}
	return nil
}
