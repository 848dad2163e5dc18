package auth_test

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
)

func TestOnlyValidTokensAreListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stores, _ := nodes(t, 1)
		s := stores[0]
		expect := func(when string, want ...string) {
			t.Helper()
			users, err := s.Tokens(t.Context(), 0)
			if got := slices.Sorted(maps.Values(users)); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: got tokens of %v (%v), want %v", when, got, err, want)
			}
		}
		enable(t, s)
		root := login(t, s, "root", "pw")
		login(t, s, "root", "pw")
		login(t, s, "u", "pw")
		expect("at first", "root", "root", "u")

		time.Sleep(40 * time.Second) // of a TTL of one minute
		change(t, root, s, func(as etcdauth.AuthStore) error {
			_, err := as.UserChangePassword(&pb.AuthUserChangePasswordRequest{Name: "u", Password: "other"})
			return err
		})
		expect("after a change of the password", "root", "root")
		time.Sleep(40 * time.Second)
		expect("after the idle token's TTL", "root")
	})
}
