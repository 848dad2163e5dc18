package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/cmd/internal/server/member/join"
	"braid/raftstore/transport"
)

// dialBackURLsMax bounds the connections that one request makes a member open.
const dialBackURLsMax = 16

// selfJoin adds this node to the cluster of --join, and obtains its identity. A directory that has begun to claim an id
// goes on with that one, and needs neither the endpoints nor the credentials.
func (s *Startup) selfJoin(ctx context.Context, previous datadir.Identity) (datadir.Identity, error) {
	if err := s.checkNotRestored(); err != nil {
		return previous, err
	}
	applicant := s.applicant(previous.Claim)
	if previous.Claim != 0 {
		applicant.ClusterID, applicant.Member = previous.ClusterID, previous.StoreID
		return s.join(ctx, applicant, otherPeerURLs(&previous))
	}
	joiner, err := join.New(s.Flags, s.ownURLs(), s.checkJoinable)
	if err != nil {
		return previous, err
	}
	place, err := joiner.Run(ctx)
	if err != nil {
		return previous, err
	}
	applicant.ClusterID, applicant.Member = place.Cluster.ID, place.Member
	return s.join(ctx, applicant, place.Cluster.PeerURLs)
}

func (s *Startup) checkNotRestored() error {
	if s.Restored != nil {
		return fmt.Errorf("data directory %s holds restored data, which founds a new cluster: remove --join, or name an empty --data-dir", s.Flags.DataDir)
	}
	return nil
}

func (s *Startup) ownURLs() []string {
	return slices.Sorted(slices.Values(types.URLs(s.Flags.InitialAdvertisePeerURLs).StringSlice()))
}

// logIgnoredJoin matters most if the node was once started without --join, and has founded a cluster of its own.
func (s *Startup) logIgnoredJoin(id *datadir.Identity) {
	if s.Flags.Join.Enabled() && id.Claim == 0 && len(admission.Members(id)) == 1 {
		s.Flags.Log().Warn("ignoring --join: the data directory holds a cluster of one member; to join another cluster, name an empty --data-dir",
			zap.String("cluster-id", fmt.Sprintf("%x", id.ClusterID)))
	}
}

// checkJoinable returns nil once a member of the cluster has dialed this process at its peer URL, and the flags suit
// the cluster. A name may take a while to appear in DNS.
func (s *Startup) checkJoinable(ctx context.Context, cluster join.Cluster) (err error) {
	nonce := max(rand.Uint64(), 1)
	stop := s.Introductions(func(_ context.Context, data []byte) ([]byte, error) { return respondToDialBack(data, nonce) })
	defer func() { err = errors.Join(err, stop()) }()
	patience := s.Patience
	if slices.ContainsFunc(s.Flags.InitialAdvertisePeerURLs, needsDNS) {
		patience = resolvePatience
	}
	warn := rate.Sometimes{Interval: warnInterval}
	for began := time.Now(); ; {
		r, err := s.requestDialBack(ctx, cluster, &admissionpb.DialBack{PeerUrls: s.ownURLs(), Nonce: nonce})
		if err == nil {
			return s.adoptMode(*s.applicant(0), r).CheckCompatible(r.description)
		}
		if time.Since(began) >= patience || errors.Is(err, transport.ErrOldRelease) {
			return err
		}
		warn.Do(func() { s.Flags.Log().Warn("failed to check this node's peer URL; retrying", zap.Error(err)) })
		if err := task.Sleep(ctx, joinRetryInterval); err != nil {
			return err
		}
	}
}

func needsDNS(u url.URL) bool {
	host, _, _ := strings.Cut(u.Hostname(), "%")
	return strings.HasPrefix(u.Scheme, "http") && host != "localhost" && net.ParseIP(host) == nil
}

// requestDialBack returns the response of a member that has reached this process.
func (s *Startup) requestDialBack(ctx context.Context, cluster join.Cluster, req *admissionpb.DialBack) (peerDescription, error) {
	var old, unreached, unreachable error
	for r := range requestAll(ctx, s.Dial, cluster.PeerURLs, &admissionpb.Request{DialBack: req}) {
		switch {
		case r.err != nil:
			unreachable = fmt.Errorf("%s: %w", r.url, r.err)
		case r.description.GetClusterId() != cluster.ID:
			unreachable = fmt.Errorf("%s leads to another cluster", r.url)
		case admission.IsOldRelease(r.description):
			old = admission.OldReleaseError("the member at " + r.url)
		case r.dialBack == nil:
			unreachable = fmt.Errorf("the member at %s is still starting", r.url)
		case r.dialBack.Error != "":
			unreached = fmt.Errorf("the member at %s reports: %s", r.url, r.dialBack.Error)
		default:
			return r, nil
		}
	}
	if old != nil {
		return peerDescription{}, old
	}
	if unreached != nil {
		return peerDescription{}, fmt.Errorf("no member can dial this node at its peer URL (%w): check --initial-advertise-peer-urls, --listen-peer-urls, peer TLS and firewalls", unreached)
	}
	return peerDescription{}, fmt.Errorf("this node reaches no member at its peer URL (%w): check the URLs in \"etcdctl member list\", peer TLS and firewalls",
		cmp.Or(unreachable, errors.New("no member has started")))
}

// dialBack returns nil if the process that sent a request responds at one of its URLs.
func dialBack(ctx context.Context, dial transport.Config, req *admissionpb.DialBack) error {
	if n := len(req.PeerUrls); n == 0 || n > dialBackURLsMax {
		return fmt.Errorf("a member needs 1 to %d peer URLs", dialBackURLsMax)
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var errs []error
	for r := range requestAll(ctx, dial, req.PeerUrls, &admissionpb.Request{WantNonce: true}) {
		if r.err == nil && r.nonce == req.Nonce {
			return nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", r.url, cmp.Or(r.err, errors.New("another node responds there"))))
	}
	return errors.Join(errs...)
}

// serveDialBack is a member's side of requestDialBack.
func serveDialBack(ctx context.Context, dial transport.Config, req *admissionpb.DialBack) *admissionpb.DialBackResult {
	if err := dialBack(ctx, dial, req); err != nil {
		return &admissionpb.DialBackResult{Error: strings.ToValidUTF8(err.Error(), "?")}
	}
	return &admissionpb.DialBackResult{}
}

// respondToDialBack refuses all other requests, such as those for a former member at this address.
func respondToDialBack(data []byte, nonce uint64) ([]byte, error) {
	request := &admissionpb.Request{}
	if err := proto.Unmarshal(data, request); err != nil {
		return nil, err
	}
	if !request.WantNonce {
		return nil, errors.New("the node is not a member yet")
	}
	return proto.Marshal(&admissionpb.Response{Nonce: nonce})
}
