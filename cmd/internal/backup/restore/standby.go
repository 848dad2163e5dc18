package restore

import (
	"go.uber.org/zap"

	"braid/pd/pdpb"
)

// standbyID takes the place of a snapshot's id in a cluster that began as a standby.
const standbyID = 0x7374616e646279

// IsStandby reports whether the cluster began as a standby. r may be nil.
func (r *Restored) IsStandby() bool { return r != nil && r.ID == standbyID }

// Standby prepares the locked, empty directory of a standby's founder. The cluster begins without keys, and with the
// settings that make it refuse clients.
func Standby(dir string, settings []pdpb.Setting, log *zap.Logger) error {
	if err := makeRoom(dir); err != nil {
		return err
	}
	_, err := install(dir, Options{Logger: log}, func(staging string, res *Result) error {
		res.ID, res.Revision, res.Floor, res.Settings = standbyID, 1, -1, settings
		return res.fill(staging, Options{Logger: log}, func(*Writer) error { return nil })
	})
	return err
}
