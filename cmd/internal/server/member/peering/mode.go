package peering

import (
	"context"
	"fmt"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/pd/pdpb"
)

// checkMode compares --single-group with the data directory. After a conversion (V3) the flag no longer counts.
func (s *Startup) checkMode(ctx context.Context, id *datadir.Identity) error {
	if id.Mode == s.Mode.String() || id.Converted() {
		return nil
	}
	hint := ""
	switch {
	case id.Joining:
		hint = neverMemberHint
	case id.Mode == pdpb.SingleGroup.String():
		// The member may have been down during the conversion.
		if s.peerConverted(ctx, id) {
			return nil
		}
		hint = `; "braid pd convert multi-group" converts a running cluster`
	}
	return fmt.Errorf("data directory %s holds a store in %s mode, and the flags ask for %s mode: the mode of a store cannot be changed by a flag; start it as before, or name another --data-dir%s", s.Flags.DataDir, id.Mode, s.Mode, hint)
}

func (s *Startup) peerConverted(ctx context.Context, id *datadir.Identity) bool {
	for r := range describe(ctx, s.Dial, otherPeerURLs(id)) {
		peer, err := admission.Described(r.description)
		if r.err == nil && err == nil && peer.ClusterID == id.ClusterID && peer.Terms == id.Terms && peer.Converted() {
			return true
		}
	}
	return false
}

// adoptMode lets a node join a converted cluster with or without --single-group.
func (s *Startup) adoptMode(a admission.Applicant, r peerDescription) *admission.Applicant {
	// Identify reports an invalid description.
	if cluster, err := admission.Described(r.description); err == nil && cluster.Converted() {
		a.Mode, a.Terms = cluster.Mode, s.terms(cluster.Mode)
	}
	return &a
}
