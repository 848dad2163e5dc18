package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

// record returns the committed order. No node needs to have applied all of it, so braid combines the
// journals of all of them, and fails if replicas diverged or a revision is missing. sameHash has
// waited until every replica has applied the last revision.
func (r *round) record(ctx context.Context) ([]model.EtcdRequest, error) {
	if err := r.checkRunning(); err != nil {
		return nil, err
	}
	if err := r.cluster.Kill(); err != nil {
		return nil, err
	}
	dirs := []string{filepath.Join(r.dir, orderDir)}
	for _, n := range r.cluster.Nodes {
		dirs = append(dirs, n.DataDir())
	}
	dirs = append(dirs, r.formerDirs...)
	if out, err := exec.CommandContext(ctx, r.bin, append([]string{"combine-order"}, dirs...)...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("failed to combine the nodes' records: %w: %s", err, out)
	}
	// Each node's own log must be a prefix of the combined one.
	records := make([][]*raftpb.Entry, len(dirs))
	for i, dir := range dirs {
		var err error
		if _, records[i], err = report.ReadAllWALEntries(zap.NewNop(), walDir(dir)); err != nil {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
	}
	if !holdsFinalPut(records[0]) {
		return nil, errors.New("the final put is in no node's record")
	}
	if err := sameOrder(records); err != nil {
		return nil, err
	}
	requests, err := report.PersistedRequests(r.log, dirs[:1])
	if err != nil {
		return nil, err
	}
	r.spread = r.profile.spread(requests)
	return requests, nil
}

// checkRunning reports every node that has exited.
func (r *round) checkRunning() (err error) {
	for _, n := range r.cluster.Nodes {
		err = errors.Join(err, n.CheckRunning())
	}
	return err
}

func walDir(dataDir string) string { return dataDir + "/member/wal" }

func holdsFinalPut(entries []*raftpb.Entry) bool {
	return slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return bytes.Contains(e.GetData(), []byte(finalKey)) })
}

// sameOrder says where two records differ that are not one the beginning of the other. Record 0 is
// the combined one.
func sameOrder(records [][]*raftpb.Entry) error {
	longest := slices.MaxFunc(records, func(a, b []*raftpb.Entry) int { return len(a) - len(b) })
	var errs []error
	for i, entries := range records {
		for k, e := range entries {
			if e.GetIndex() != uint64(k+1) {
				errs = append(errs, fmt.Errorf("record of node %d: entry %d is called %d", i, k+1, e.GetIndex()))
				break
			}
			if !bytes.Equal(e.GetData(), longest[k].GetData()) {
				errs = append(errs, fmt.Errorf("record of node %d differs at entry %d: %q, elsewhere %q", i, k+1, e.GetData(), longest[k].GetData()))
				break
			}
		}
	}
	return errors.Join(errs...)
}
