package standby

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/backup/changes"
	"braid/gateway/auth"
)

func TestOnlyTheSourcesDenialOutlastsAnotherCluster(t *testing.T) {
	var users auth.State
	for _, identified := range []bool{false, true} {
		p := poll{}.next(identified, users, users, 0, rpctypes.ErrGRPCUserEmpty)
		p = p.next(true, users, users, 0, changes.ErrOtherCluster)
		if denied := p.least == unreachableUsers; denied != identified || p.unrecorded != identified {
			t.Errorf("after a denial with identified=%t: %+v", identified, p)
		}
	}
}

func TestDenialOutlastsAnotherClusterAtOnlySomeEndpoints(t *testing.T) {
	var users auth.State
	p := poll{}.next(false, users, users, 900, nil)
	p = p.next(false, users, users, 0, rpctypes.ErrGRPCUserEmpty)
	p = p.next(true, users, users, 0, &changes.Failures{Members: []error{changes.ErrOtherCluster, context.DeadlineExceeded}})
	if p.least != unreachableUsers || !p.unrecorded {
		t.Errorf("the denial was dropped, although the unreachable endpoint may have sent it: %+v", p)
	}
	if p.head != 0 || p.responded {
		t.Errorf("a revision that may be the other cluster's was kept: %+v", p)
	}
}

func TestTheSourcesRevisionReplacesAnUnverifiedOne(t *testing.T) {
	var users auth.State
	p := poll{}.next(false, users, users, 900, nil)
	for _, err := range []error{context.DeadlineExceeded, rpctypes.ErrGRPCUserEmpty} {
		p = p.next(true, users, users, 0, err)
		if p.head != 900 {
			t.Errorf("%v dropped a revision that may be the source's: %+v", err, p)
		}
	}
	p = p.next(true, users, users, 70, nil)
	if p.head != 70 {
		t.Errorf("after the source reported revision 70: %+v", p)
	}
	p = p.next(true, users, users, 60, nil)
	if p.head != 70 {
		t.Errorf("a rollback of the source lowered a verified revision: %+v", p)
	}
}
