package peering

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"go.uber.org/zap"

	"braid/cmd/internal/member/admission"
	"braid/cmd/internal/member/admission/admissionpb"
	"braid/cmd/internal/task"
	"braid/raftstore/raftid"
)

// waitingRuns makes admission.Waiting safe for concurrent use.
type waitingRuns struct {
	mu   sync.Mutex
	core admission.Waiting
}

// heard takes a member's status, and the result of admission.Meet.
func (w *waitingRuns) heard(s *admissionpb.Status, refusal error) {
	_, unreached := errors.AsType[*admission.UnreachedError](refusal)
	if refusal != nil && !unreached {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.core.Heard(s, unreached)
}

func (w *waitingRuns) admitted(s *admissionpb.Status) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.core.Admitted(s)
}

func (w *waitingRuns) tick(leader bool, connected func(raftid.StoreID) bool) []raftid.StoreID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.core.Tick(leader, connected)
}

// admitWaiting applies the exception of N8 until ctx ends. An admitted run connects at its next attempt.
func (a *Agent) admitWaiting(ctx context.Context) {
	for task.Sleep(ctx, admission.WaitingTick) == nil {
		for _, id := range a.waiting.tick(a.placement.KnownLeader() != 0, a.net.Alive) {
			m, _ := a.Table().Member(id)
			a.log.Warn("admitting a member that no member has reached at its peer URL, because the cluster has no leader; "+
				"if it runs on a copy of the member's data, stop it at once; otherwise correct its URL",
				zap.Stringer("member-id", id), zap.Strings("peer-urls", m.PeerURLs),
				zap.String("command", fmt.Sprintf("etcdctl member update %s --peer-urls=URL", id)))
		}
	}
}
