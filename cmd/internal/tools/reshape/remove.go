package reshape

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
)

// Removal is one run of `braid store remove`.
type Removal struct {
	Names          []string // or ids
	AcceptZoneRisk bool

	Stores []*adminpb.Store // those that are named
	// URLs are the client URLs of the running members. The named ones come last: they are the only ones left if a
	// concurrent command removes the others.
	URLs    []string
	Refusal error // why the removal ended unfinished

	ids []uint64
}

// Start has the cluster check the removal and drain the members.
func (r *Removal) Start(ctx context.Context, c adminpb.AdminClient) error {
	pd, err := c.PDStatus(ctx, &adminpb.PDStatusRequest{})
	if err != nil {
		return err
	}
	*r = Removal{Names: r.Names, AcceptZoneRisk: r.AcceptZoneRisk}
	for _, name := range r.Names {
		s, err := find(pd, name)
		if err != nil {
			return err
		}
		if !slices.Contains(r.ids, s.Id) {
			r.Stores, r.ids = append(r.Stores, s), append(r.ids, s.Id)
		}
	}
	for _, s := range pd.Stores {
		if s.Alive && !slices.Contains(r.ids, s.Id) {
			r.URLs = append(r.URLs, s.ClientUrls...)
		}
	}
	for _, s := range r.Stores {
		if s.Alive {
			r.URLs = append(r.URLs, s.ClientUrls...)
		}
	}
	if err := checkQuorum(pd); err != nil {
		return err
	}
	_, err = c.RemoveStores(ctx, &adminpb.RemoveStoresRequest{Stores: r.ids, AcceptZoneRisk: r.AcceptZoneRisk})
	return err
}

// Continue has the cluster remove the members whose turn has come. It describes what is left, or returns "" once they
// are gone or Refusal is set.
func (r *Removal) Continue(ctx context.Context, c adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (string, error) {
	var left []string
	for _, named := range r.Stores {
		if !slices.Contains(st.RemovedStores, named.Id) {
			s := StatusOf(st, named.Id)
			left = append(left, fmt.Sprintf("%s (%s, %d region replica(s))", Label(named.Id, named.Name), s.GetState(), s.GetReplicas()))
		}
	}
	if len(left) == 0 {
		return "", nil
	}
	resp, err := c.RemoveStores(ctx, &adminpb.RemoveStoresRequest{Stores: r.ids, Continue: true})
	if status.Code(err) == codes.FailedPrecondition {
		r.Refusal = errors.New("the removal has stopped: " + status.Convert(err).Message())
		return "", nil
	} else if err != nil {
		return "", err
	}
	line := "left to remove: " + strings.Join(left, ", ")
	if resp.Waiting != "" {
		line += "; waiting: " + resp.Waiting
	}
	return line, nil
}
