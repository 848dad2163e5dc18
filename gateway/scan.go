package gateway

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/gateway/admission"
	"braid/gateway/auth"
)

var errScanRefused = status.Error(codes.ResourceExhausted,
	`braid: too many requests; a scan is charged to the prefix's rate, whose use "braid limit list PREFIX" shows`)

// Scan paces a tenant's scan of a prefix, and charges it to the prefix's rate as it would a RangeStream. It is for one
// goroutine.
type Scan struct {
	rate streamRate
	turn scanTurn
	// running is not nil once it is the user's turn, and is closed at the end.
	running chan struct{}
	begun   bool
}

// scanTurn names the calls that run one at a time.
type scanTurn struct{ user, method string }

// PermitScan authorizes a call of Config.PrefixMethods. The Scan is nil for root and the monitor role, which are not paced.
func (s *Server) PermitScan(ctx context.Context, prefix []byte) (scan *Scan, err error) {
	req := &pb.RangeRequest{Key: prefix, RangeEnd: []byte(clientv3.GetPrefixRangeEnd(string(prefix)))}
	if len(prefix) == 0 {
		req.Key = []byte{0}
	}
	err = s.check(ctx, func(a asks) error {
		err := a.may(auth.Monitor)
		if !errors.Is(err, etcdauth.ErrPermissionDenied) {
			return err
		}
		method, _ := grpc.Method(ctx)
		scan = &Scan{rate: streamRate{s: s, req: req}, turn: scanTurn{a.info.Username, method}}
		return a.read(req.Key, req.RangeEnd)
	})
	if err != nil {
		return nil, toStatus(err)
	}
	return scan, nil
}

// Await waits until the next page may be read. Charge must follow if it succeeds.
func (sc *Scan) Await(ctx context.Context) error {
	s, req := sc.rate.s, sc.rate.req
	if err := sc.AwaitTurn(ctx); err != nil {
		return err
	}
	if err := s.cfg.Auth.CheckRead(sc.turn.user, req.Key, req.RangeEnd); err != nil {
		return toStatus(err)
	}
	err := sc.rate.await(ctx, &slot{}, sc.begun)
	sc.begun = true
	if errors.Is(err, rpctypes.ErrTooManyRequests) {
		return errScanRefused
	}
	return toStatus(err)
}

// AwaitTurn is Await without the rate. It runs a user's calls of a method one at a time.
// A tenant without a rate could otherwise take all of the stores' places for scans, which quotas need too.
func (sc *Scan) AwaitTurn(ctx context.Context) error {
	for sc.running == nil {
		running := make(chan struct{})
		earlier, busy := sc.rate.s.scans.LoadOrStore(sc.turn, running)
		if !busy {
			sc.running = running
			break
		}
		select {
		case <-earlier.(chan struct{}):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Charge pays for a page for which a store has read so many bytes.
func (sc *Scan) Charge(bytes int64) {
	if turn := sc.rate.turn; turn != nil {
		turn.Bill.Charges[0].Used = 1 + bytes/admission.BytesPerUnit
		turn.Bill.Measured = true
	}
	sc.rate.settle()
}

// Close lets the user's next scan begin.
func (sc *Scan) Close() {
	if sc.running != nil {
		sc.rate.s.scans.Delete(sc.turn)
		close(sc.running)
	}
}
