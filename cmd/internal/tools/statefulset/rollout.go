package statefulset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
)

// fieldManager is the name under which the API server records a rollout's patches.
const fieldManager = "braid-rollout"

// Rollout gives a StatefulSet's new revision to one pod after the other, by lowering its partition. The chart's
// partition admits only the highest pod. Without it, the controller of Kubernetes 1.37 would give a revision that
// cannot start to every pod that is unready for a moment.
type Rollout struct {
	API             *API
	Namespace, Name string
	// AllowUnready lets a pod restart while one with the old revision is not ready.
	AllowUnready bool
	Log          *zap.Logger
}

// setObject has the fields of a StatefulSet that a rollout reads.
type setObject struct {
	Metadata struct {
		Generation    int64
		ManagedFields []managedFields
	}
	Spec struct {
		Replicas        int
		MinReadySeconds int
		UpdateStrategy  struct{ RollingUpdate struct{ Partition int } }
	}
	Status struct {
		ObservedGeneration              int64
		CurrentRevision, UpdateRevision string
	}
}

// managedFields records which fields a client of the API server owns.
type managedFields struct {
	Manager     string          `json:"manager"`
	Operation   string          `json:"operation"`
	APIVersion  string          `json:"apiVersion"`
	Time        string          `json:"time,omitempty"`
	Subresource string          `json:"subresource,omitempty"`
	FieldsType  string          `json:"fieldsType"`
	FieldsV1    json.RawMessage `json:"fieldsV1"`
}

func (m managedFields) isOwn() bool { return m.Manager == fieldManager }

type podObject struct {
	Metadata struct {
		Labels            map[string]string
		DeletionTimestamp string
	}
	Status struct {
		Conditions []struct {
			Type, Status       string
			LastTransitionTime time.Time
		}
	}
}

// podState is zero for a pod that does not exist.
type podState struct {
	outdated  bool
	available bool
}

func (p *podObject) state(set *setObject, now time.Time) podState {
	s := podState{outdated: p.Metadata.Labels["controller-revision-hash"] != set.Status.UpdateRevision}
	for _, c := range p.Status.Conditions {
		if c.Type == "Ready" && c.Status == "True" && p.Metadata.DeletionTimestamp == "" {
			s.available = now.Sub(c.LastTransitionTime) >= time.Duration(set.Spec.MinReadySeconds)*time.Second
		}
	}
	return s
}

// nextPod returns the highest outdated pod, or -1. It also returns a pod whose state forbids that restart, or -1.
func nextPod(pods []podState, allowUnready bool) (next, blocker int) {
	next = -1
	for i, p := range pods {
		if p.outdated {
			next = i
		}
	}
	for i, p := range slices.Backward(pods) {
		if !p.available && (i > next || i < next && !allowUnready) {
			return next, i
		}
	}
	return next, -1
}

// Run returns once all pods have the new revision. It can be interrupted and repeated.
func (r *Rollout) Run(ctx context.Context) error {
	for last := ""; ; {
		waiting, err := r.step(ctx)
		switch {
		case errors.Is(err, errForbidden):
			return err
		case err != nil: // such as a concurrent change, or an API server that restarts
			waiting = err.Error()
		case waiting == "":
			r.Log.Info("all pods are up to date")
			return nil
		}
		if waiting != last {
			last = waiting
			r.Log.Info("waiting", zap.String("reason", waiting))
		}
		if task.Sleep(ctx, retryInterval) != nil {
			return fmt.Errorf("the rollout was stopped: %s", last)
		}
	}
}

// step moves the partition if it can. It returns what the rollout waits for, or nothing at its end.
func (r *Rollout) step(ctx context.Context) (waiting string, err error) {
	set, err := call[setObject](ctx, r.API, r.path(), nil)
	if err != nil {
		return "", fmt.Errorf("failed to get the StatefulSet %s: %w", r.Name, err)
	}
	if set.Status.ObservedGeneration < set.Metadata.Generation {
		return "the StatefulSet controller has not seen the change", nil
	}
	pods, err := r.pods(ctx, set)
	if err != nil {
		return "", err
	}
	partition := set.Spec.UpdateStrategy.RollingUpdate.Partition
	switch next, blocker := nextPod(pods, r.AllowUnready); {
	case next < 0 && set.Status.CurrentRevision == set.Status.UpdateRevision:
		// Only now does a pod below the partition get the new revision when it is recreated.
		partition = max(set.Spec.Replicas-1, 0)
	case blocker >= 0:
		waiting = fmt.Sprintf("pod %s-%d is not ready", r.Name, blocker)
	case next < 0:
		waiting = "the StatefulSet controller has not completed the update"
	default:
		partition, waiting = next, fmt.Sprintf("pod %s-%d is being replaced", r.Name, next)
	}
	return waiting, r.setPartition(ctx, set, partition)
}

func (r *Rollout) path() string {
	return fmt.Sprintf("/apis/apps/v1/namespaces/%s/statefulsets/%s", r.Namespace, r.Name)
}

func (r *Rollout) pods(ctx context.Context, set *setObject) ([]podState, error) {
	pods := make([]podState, set.Spec.Replicas)
	for i := range pods {
		pod, err := call[podObject](ctx, r.API, fmt.Sprintf("/api/v1/namespaces/%s/pods/%s-%d", r.Namespace, r.Name, i), nil)
		switch {
		case err == nil:
			pods[i] = pod.state(set, time.Now())
		case !errors.Is(err, errNotFound):
			return nil, fmt.Errorf("failed to get pod %s-%d: %w", r.Name, i, err)
		}
	}
	return pods, nil
}

// setPartition fails if another upgrade has changed the StatefulSet since it was read. A patch takes the ownership of the
// field, so it then restores the earlier owners. Otherwise a server-side apply by Helm would fail with a conflict, and a
// chart without a partition would leave this one in place.
func (r *Rollout) setPartition(ctx context.Context, set *setObject, partition int) error {
	owners := slices.DeleteFunc(slices.Clone(set.Metadata.ManagedFields), managedFields.isOwn)
	replace := func(field string, value []byte) (err error) {
		set, err = call[setObject](ctx, r.API, r.path()+"?fieldManager="+fieldManager, fmt.Appendf(nil,
			`[{"op": "test", "path": "/metadata/generation", "value": %d}, {"op": "replace", "path": %q, "value": %s}]`, set.Metadata.Generation, field, value))
		if err != nil {
			return fmt.Errorf("failed to set %s: %w", field, err)
		}
		return nil
	}
	if partition != set.Spec.UpdateStrategy.RollingUpdate.Partition {
		err := replace("/spec/updateStrategy/rollingUpdate/partition", fmt.Append(nil, partition))
		if err != nil {
			return err
		}
	}
	if !slices.ContainsFunc(set.Metadata.ManagedFields, managedFields.isOwn) {
		return nil
	}
	encoded, err := json.Marshal(owners)
	if err != nil {
		return err
	}
	return replace("/metadata/managedFields", encoded)
}
