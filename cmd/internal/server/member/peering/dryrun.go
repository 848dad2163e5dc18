package peering

import (
	"context"
	"errors"
	"io/fs"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/join"
)

// Check returns what Open would refuse without the cluster's help, and the identity if the directory has a complete
// one. It changes nothing, so the directory need not be locked, nor exist.
func (s *Startup) Check(ctx context.Context) (*datadir.Identity, error) {
	stored, complete, err := s.inspect(ctx)
	switch {
	case complete:
		s.logIgnoredMode(stored)
		return stored, err
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case s.Cluster != nil:
		return nil, s.checkRestoredFor()
	}
	err = s.Flags.ValidateCluster()
	if errors.Is(err, config.ErrUnresolved) {
		s.Flags.Log().Warn("a start would wait for the host of a peer URL to resolve", zap.Error(err))
	} else if err != nil {
		return nil, err
	}
	if !s.Flags.Join.Enabled() || stored != nil && stored.Claim != 0 {
		return nil, nil
	}
	_, err = join.New(s.Flags, s.ownURLs(), nil) // reads the credentials
	return nil, errors.Join(s.checkNotRestored(), err)
}

// LogIgnored logs what an agent would about the flags that do not fit the identity.
func LogIgnored(cfg Config) {
	cfg.Identity.CountStart(0) // as the next start would, which no earlier --admit-member names
	a := NewAgent(cfg)
	a.checkReplicas(a.Table())
}
