package peering

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
)

// resolvePatience is how long etcd waits for a name that it needs to compare peer URLs at a first start.
const resolvePatience = 30 * time.Second

// validateCluster checks the cluster flags, and waits for names that do not resolve yet.
func (s *Startup) validateCluster(ctx context.Context) error {
	for began := time.Now(); ; {
		err := s.Flags.ValidateCluster()
		if !errors.Is(err, config.ErrUnresolved) || time.Since(began) >= resolvePatience {
			return err
		}
		s.warnUnresolved(err)
		if err := task.Sleep(ctx, idleInterval); err != nil {
			return err
		}
	}
}

func (s *Startup) warnUnresolved(err error) {
	s.Flags.Log().Warn("failed to resolve the host of a peer URL; retrying", zap.Error(err))
}
