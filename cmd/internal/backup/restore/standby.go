package restore

import (
	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/pd/pdpb"
)

// Standby prepares the locked, empty directory of a standby's founder. The cluster begins without keys, and with the
// settings that make it refuse clients.
func Standby(dir string, settings []pdpb.Setting, log *zap.Logger) error {
	if err := makeRoom(dir); err != nil {
		return err
	}
	_, err := install(dir, Options{Logger: log}, func(staging string, res *Result) error {
		res.ID, res.Revision, res.Floor, res.Settings = datadir.StandbyID, 1, -1, settings
		return res.fill(staging, Options{Logger: log}, func(*writer) error { return nil })
	})
	return err
}
