package repair

import (
	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
)

func (s *Store) withReserve(write func() error) error { return datadir.WithReserve(s.cfg.Dir, write) }

// reserveSpace is the engine.Space of a salvage. It may use the headroom and the reserve, because the node cannot
// start until it is done.
type reserveSpace struct{ store *Store }

func (reserveSpace) Allows(int64, bool) bool { return true }
func (reserveSpace) Short() bool             { return false }

func (r reserveSpace) Await(bytes int64) bool {
	released, err := datadir.ReleaseReserve(r.store.cfg.Dir, bytes)
	if err != nil {
		r.store.cfg.Logger.Warn("failed to release the disk reserve", zap.Error(err))
	}
	return released
}
