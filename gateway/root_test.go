package gateway

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
)

func TestStatusPagePromptsOnlyForWrongCredentials(t *testing.T) {
	for _, c := range []struct {
		err    error
		code   int
		prompt bool
	}{
		{etcdauth.ErrAuthFailed, http.StatusUnauthorized, true},
		{etcdauth.ErrPermissionDenied, http.StatusUnauthorized, true},
		{rpctypes.ErrTooManyRequests, http.StatusTooManyRequests, false},
	} {
		w := httptest.NewRecorder()
		refuseStatusPage(w, c.err)
		if prompt := w.Header().Get("WWW-Authenticate") != ""; w.Code != c.code || prompt != c.prompt {
			t.Errorf("%v: status %d and prompt %t, want %d and %t", c.err, w.Code, prompt, c.code, c.prompt)
		}
	}
}
