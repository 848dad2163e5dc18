package gateway

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	gw "github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestRefusedStreamStaysOpenUntilItsHandlerEnds(t *testing.T) {
	const limit = 16
	for body, refused := range map[string]bool{`{"ID": 1}`: false, "": false, "text": true, `{"ID": 1, "unknown": 2}`: true} {
		synctest.Test(t, func(t *testing.T) {
			handler, endHandler := context.WithCancel(t.Context())
			defer endHandler()
			stream := &jsonStream{ReadCloser: io.NopCloser(strings.NewReader(body)), traffic: &traffic{json: handler}}
			stream.ctx, stream.cancel = context.WithCancelCause(handler)
			decoded := make(chan error, 1)
			go func() {
				decoded <- boundedMarshaler{&gw.JSONPb{}, limit}.NewDecoder(stream).Decode(&pb.LeaseKeepAliveRequest{})
			}()
			synctest.Wait()
			if waits := len(decoded) == 0; waits != refused {
				t.Errorf("%q: the decoder waits: %v, want %v", body, waits, refused)
			}
		})
	}
}
