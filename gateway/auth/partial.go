package auth

import (
	"encoding/binary"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// partialName is a setting, so that members that join later learn it too.
const partialName = "restore/partial-revision"

// PartialHeader is sent by a watcher that accepts that revision as it is. Others are canceled as compacted (W6).
const PartialHeader = "braid-partial-revision"

// PartialSetting says that a restored cluster may lack the deletions of its oldest revision.
func PartialSetting(rev mvcc.Revision) pdpb.Setting {
	return pdpb.Setting{Name: partialName, Value: binary.AppendVarint(nil, int64(rev))}
}

// PartialRevision returns the revision of PartialSetting, or 0.
func (s *Store) PartialRevision() mvcc.Revision {
	rev, _ := binary.Varint(s.current().records.values[partialName]) // 0 without the setting
	return mvcc.Revision(rev)
}
