package peering

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// CheckForce refuses --force-new-cluster on a member whose cluster has a leader, before the directory is changed.
func (s *Startup) CheckForce(ctx context.Context, id *datadir.Identity) error {
	return s.checkPredecessor(ctx, id.ClusterID, id.Descendant(otherPeerURLs(id)), "nothing was changed, so remove --force-new-cluster to run as its member again")
}

// checkRecovered refuses the first start of a recovered member whose old cluster has a leader.
func (s *Startup) checkRecovered(ctx context.Context, id *datadir.Identity) error {
	if !s.Recovered || !id.Joining {
		return nil
	}
	return s.checkPredecessor(ctx, id.ClusterID, id.Lineage,
		fmt.Sprintf("to run as its member again, start with the pre-recovery-* folder in %s as --data-dir", s.Flags.DataDir))
}

// checkPredecessor returns an error if this node would stop a cluster that has a leader (N9). Members that do not
// respond refuse nothing: they are the usual reason for a recovery.
func (s *Startup) checkPredecessor(ctx context.Context, cluster uint64, lineage datadir.Lineage, wayBack string) error {
	if s.Flags.SupersedeRunning {
		return nil
	}
	leading := s.findLeader(ctx, cluster, s.superseded(ctx, cluster, lineage))
	if leading == "" {
		return ctx.Err()
	}
	return fmt.Errorf("refusing to start a recovered cluster: the old one has a leader, says its member at %s, and would stop; %s; "+
		"to give up the old cluster and its later writes, stop its members or start once with --supersede-running-cluster", leading, wayBack)
}

// superseded returns the URLs of the running members that would stop if they found this node.
func (s *Startup) superseded(ctx context.Context, cluster uint64, lineage datadir.Lineage) (urls []string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	advertised, listening := s.ownURLs(), ListenURLs(s.Flags.ListenPeerURLs, s.Flags.Log())
	// This node's own ports are bound, and would let a request wait.
	others := admission.OtherAddresses(lineage.FormerURLs, slices.Concat(advertised, listening))
	for r := range describe(ctx, s.Dial, others) {
		if r.err == nil && admission.WouldSupersede(r.description, cluster, lineage, advertised, listening) {
			urls = append(urls, r.url)
		}
	}
	return urls
}

// findLeader returns the URL of a member whose cluster has a leader with a quorum, or "". It claims the id 0, which no
// member has: only such a leader can order the refusal, and every release understands the request. It outlasts an
// election, which the stop of this member may have caused.
func (s *Startup) findLeader(ctx context.Context, cluster uint64, urls []string) string {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for len(urls) > 0 {
		for r := range requestAll(ctx, s.Dial, urls, &admissionpb.Request{Claim: &admissionpb.Claim{ClusterId: cluster}}) {
			if r.err == nil && r.description.GetClusterId() == cluster {
				return r.url
			}
		}
		if task.Sleep(ctx, joinRetryInterval) != nil {
			break
		}
	}
	return ""
}

// RespondingQuorum returns the other members of a stopped member's cluster that respond, if they are a quorum of the
// placement group. It needs no certificate, so a member with peer TLS counts if it accepts a connection.
func RespondingQuorum(ctx context.Context, id *datadir.Identity) (responding []pdpb.Member) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	table := tableOf(id)
	responds := make([]bool, len(table.Members))
	var wg sync.WaitGroup
	for i, m := range table.Members {
		if m.ID != id.StoreID {
			wg.Go(func() {
				responds[i] = slices.ContainsFunc(m.PeerURLs, func(u string) bool { return respondsAt(ctx, id, u) })
			})
		}
	}
	wg.Wait()
	for i, m := range table.Members {
		if responds[i] {
			responding = append(responding, m)
		}
	}
	counts := func(store raftid.StoreID) bool {
		return slices.ContainsFunc(responding, func(m pdpb.Member) bool { return m.ID == store })
	}
	if !table.PD.QuorumOf(counts) {
		return nil
	}
	return responding
}

func respondsAt(ctx context.Context, id *datadir.Identity, peerURL string) bool {
	u, err := url.Parse(peerURL)
	if err != nil {
		return false
	}
	if !config.Secure(*u) {
		response, err := request(ctx, transport.Config{}, peerURL, &admissionpb.Request{})
		d := response.GetDescription()
		return err == nil && d.GetClusterId() == id.ClusterID && d.GetTerms() == id.Terms
	}
	network := "tcp"
	if strings.HasPrefix(u.Scheme, "unix") {
		network = "unix"
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, config.Address(*u))
	return err == nil && conn.Close() == nil
}
