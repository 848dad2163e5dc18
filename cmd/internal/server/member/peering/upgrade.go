package peering

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

var errUpgrading = errors.New("the member waits for the others to start with its release")

// upgrade carries the messages of an admission.Upgrade. It is safe for concurrent use.
type upgrade struct {
	mu    sync.Mutex
	state *admission.Upgrade
	own   *admissionpb.Description
}

// awaitUpgrade returns once this release may take over the directory of an earlier one. It writes nothing, so after an
// error that release can still use the directory.
func (s *Startup) awaitUpgrade(ctx context.Context, id *datadir.Identity) (err error) {
	raises := id.Format < pdpb.LevelMin
	if raises && s.Flags.HoldClusterVersion {
		return admission.ErrHeld
	}
	state := admission.NewUpgrade(id, tableOf(id).PD.Voters())
	u := &upgrade{state: state, own: state.Describe()}
	stop := s.Introductions(u.respond)
	defer func() { err = errors.Join(err, stop()) }()
	warn := rate.Sometimes{Interval: warnInterval}
	for began := time.Now(); ; {
		u.askAll(ctx, s.Dial, id)
		u.mu.Lock()
		proceed, err := state.Decide()
		waiting, quorum := state.Progress()
		u.mu.Unlock()
		switch {
		case ctx.Err() != nil: // some members were not asked
			return ctx.Err()
		case err != nil:
			return fmt.Errorf("%w; the previous release can still use %s", err, s.Flags.DataDir)
		case proceed && !raises:
			return nil
		case proceed:
			s.Flags.Log().Info("upgrading the data directory; releases before 0.3 can no longer open it",
				zap.Uint32("from", uint32(id.Format)), zap.Uint32("to", uint32(pdpb.LevelMin)))
			return nil
		case time.Since(began) > idleInterval:
			warn.Do(func() {
				s.Flags.Log().Warn("waiting for a quorum of the placement group to start with this release; the data directory is not upgraded yet",
					zap.Int("started", waiting), zap.Int("quorum", quorum), zap.Duration("waited", time.Since(began)))
			})
		}
		if err := task.Sleep(ctx, joinRetryInterval); err != nil {
			return err
		}
	}
}

// askAll exchanges descriptions with every member that responds. An older release keeps no trace of that.
func (u *upgrade) askAll(ctx context.Context, dial transport.Config, id *datadir.Identity) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, m := range admission.Members(id) {
		if m.ID == id.StoreID {
			continue
		}
		for _, url := range m.PeerURLs {
			wg.Go(func() {
				response, err := request(ctx, dial, url, &admissionpb.Request{Description: u.own})
				u.mu.Lock()
				defer u.mu.Unlock()
				u.state.NoteFailure(m.Name, err)
				u.state.NoteDescription(m.Name, response.GetDescription())
			})
		}
	}
}

func (u *upgrade) respond(_ context.Context, data []byte) ([]byte, error) {
	request := &admissionpb.Request{}
	if err := proto.Unmarshal(data, request); err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.state.NoteStatus(request.Status)
	u.state.NoteDescription("", request.Description)
	if request.Status != nil || request.Claim != nil {
		return nil, errUpgrading
	}
	return proto.Marshal(&admissionpb.Response{Description: u.own})
}
