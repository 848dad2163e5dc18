package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/cmd/tests/proc"
)

const (
	// drainedMembers leaves five for the placement group, so that the drained one has no replica of it either.
	drainedMembers = 6
	drainTimeout   = 3 * time.Minute
)

// startDrained starts a cluster and returns a member that holds no replica.
func startDrained(ctx context.Context, name, bin, dir string, args ...string) (*Target, error) {
	t, err := startMembers(ctx, name, bin, dir, drainedMembers, append(args, "--region-replicas=3")...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	var out []byte
	// A drain is refused until the new cluster has raised its version.
	err = proc.Poll(ctx, time.Second, func() (bool, error) {
		var err error
		out, err = exec.CommandContext(ctx, bin, "store", "drain", t.node.Name, "--endpoints="+t.node.Endpoint()).CombinedOutput()
		return err == nil, nil
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("failed to drain %s: %w: %s", t.node.Name, err, out), t.close())
	}
	return t, nil
}

// hideOtherMembers makes a response comparable with that of the reference, which has one member.
func hideOtherMembers(m proto.Message) {
	switch r := m.(type) {
	case *pb.StatusResponse:
		if r.Leader != 0 {
			r.Leader = r.Header.GetMemberId()
		}
	case *pb.MemberListResponse:
		if len(r.Members) == drainedMembers {
			r.Members = slices.DeleteFunc(r.Members, func(m *pb.Member) bool { return m.ID != r.Header.GetMemberId() })
		}
	}
}
