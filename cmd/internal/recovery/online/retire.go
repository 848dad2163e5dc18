package online

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"go.uber.org/zap"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

// retiredSetting records that the leases from before the loss at a revision are retired, so that a repair that starts
// over spares the ones that have replaced them.
func retiredSetting(loss mvcc.Revision) pdpb.Setting {
	return pdpb.Setting{Name: "recovery/leases-retired", Value: binary.AppendVarint(nil, int64(loss))}
}

// mustRetire reports whether leases from before a loss may still be renewable. loss is 0 if no repair is due.
func mustRetire(loss mvcc.Revision, settings []pdpb.Setting) bool {
	done := retiredSetting(loss)
	return loss != 0 && !slices.ContainsFunc(settings, func(s pdpb.Setting) bool { return s.Name == done.Name && bytes.Equal(s.Value, done.Value) })
}

// retireLeases makes the holders of all leases notice a loss, once (L16).
func (s *Service) retireLeases(ctx context.Context, loss mvcc.Revision) error {
	settings, err := s.confirmedSettings(ctx)
	if err != nil || !mustRetire(loss, settings) {
		return err
	}
	count, err := router.RetireLeases(ctx, s.cfg.Router)
	if err != nil {
		return err
	}
	s.cfg.Logger.Info("retired the leases from before a recovery", zap.Int("leases", count))
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	store := s.cfg.Oracle.Settings
	for {
		fence, _ := store.Settings()
		_, err := store.ChangeSettings(ctx, fence+1, []pdpb.Setting{retiredSetting(loss)})
		if !errors.Is(err, auth.ErrOvertaken) {
			return err
		}
		err = store.WaitSettings(ctx, fence+1)
		if err != nil {
			return err
		}
	}
}

// confirmedSettings includes every change that was acknowledged before the call.
func (s *Service) confirmedSettings(ctx context.Context) ([]pdpb.Setting, error) {
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	point, err := s.cfg.Oracle.Settings.ReadPoint(ctx)
	if err == nil {
		err = s.cfg.Oracle.Settings.WaitSettings(ctx, point.Fence)
	}
	_, settings := s.cfg.Oracle.Settings.Settings()
	return settings, err
}
