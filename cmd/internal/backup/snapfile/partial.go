package snapfile

import (
	"encoding/binary"

	"braid/gateway/dbfile"
)

// Partial reports whether the file may lack deletions of its compaction revision. Braid's snapshots before release 0.4
// have none, and etcd before 3.5.16 removes them.
func (c *Content) Partial() (bool, error) {
	if c.Floor <= 1 || c.tx.Bucket([]byte("meta")).Get([]byte(dbfile.WholeKey)) != nil {
		return false, nil
	}
	var changes int64
	cursor := c.keys.Cursor()
	for k, value := cursor.Seek(binary.BigEndian.AppendUint64(nil, uint64(c.Floor))); k != nil; k, value = cursor.Next() {
		v, err := version(k, value)
		if err != nil {
			return false, err
		}
		switch deletion := len(k) == 18; {
		case v.Mod != c.Floor:
			return changes == 0, nil
		case len(v.Key) == 0: // Braid's stand-in for deletions, or etcdutl's mark of a raise
			return deletion, nil
		case deletion:
			return false, nil
		case v.Sub != changes:
			return true, nil
		}
		changes++
	}
	return true, nil // compacted at its last revision, as Braid's are
}
