package gateway

import (
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway/auth"
)

// streamAccess authorizes a RangeStream, and ends it when its user loses the permission.
type streamAccess struct {
	users *auth.Store
	req   *pb.RangeRequest
	// user is remembered, because a token may expire during a stream. It is nil while authentication is off.
	user atomic.Pointer[string]
}

// permit is the check at the stream's read point.
func (s *streamAccess) permit(a asks) error {
	s.user.Store(&a.info.Username)
	return a.read(s.req.Key, s.req.RangeEnd)
}

// guard wraps the function that sends a chunk.
func (s *streamAccess) guard(send func(*pb.RangeResponse) error) func(*pb.RangeResponse) error {
	return func(chunk *pb.RangeResponse) error {
		var user string
		if name := s.user.Load(); name != nil {
			user = *name
		}
		if err := s.users.CheckRead(user, s.req.Key, s.req.RangeEnd); err != nil {
			return err
		}
		return send(chunk)
	}
}
