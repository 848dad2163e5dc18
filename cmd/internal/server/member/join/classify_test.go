package join

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestOnlyLastingErrorsAreRefusals(t *testing.T) {
	for err, want := range map[error]bool{
		rpctypes.ErrGRPCUserNotFound: true, rpctypes.ErrGRPCPermissionDenied: true,
		rpctypes.ErrGRPCUnhealthy: false, rpctypes.ErrGRPCNoLeader: false,
	} {
		if _, refused := errors.AsType[refusal](new(Joiner).classify(err)); refused != want {
			t.Errorf("%v: refused is %t, want %t", err, refused, want)
		}
	}
}
