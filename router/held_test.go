package router_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

func TestWriteThatSeveralLeadersHold(t *testing.T) {
	const timeout = 7 * time.Second
	for name, tc := range map[string]struct {
		held     time.Duration
		refusals int
		want     error
		within   time.Duration
	}{
		"a split and a transfer": {held: 4 * time.Second, refusals: 2, within: 13 * time.Second},
		"no leader":              {refusals: 1e6, want: router.ErrTimeout, within: timeout},
		"slow refusals for ever": {held: time.Second, refusals: 1e6, want: router.ErrTimeout, within: timeout + 4*time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, tries := routertest.New(), 0
			s.Fail = func(op string) error {
				if op != "write" {
					return nil
				}
				time.Sleep(tc.held)
				if tries++; tries > tc.refusals {
					return nil
				}
				return regionpb.ErrorOf([]regionpb.Code{regionpb.NotLeader, regionpb.EpochMismatch}[tries%2])
			}
			began := time.Now()
			_, err := router.New(s, s, router.Options{RequestTimeout: timeout}).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
			if took := time.Since(began); !errors.Is(err, tc.want) || took > tc.within {
				t.Errorf("%s: %v after %v, want %v within %v", name, err, took, tc.want, tc.within)
			}
		})
	}
}
