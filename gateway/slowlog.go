package gateway

import (
	"context"
	"fmt"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/internal/stage"
)

// These bound the length of a log line.
const (
	loggedOperationsMax = 8
	loggedKeyBytesMax   = 256
)

// logSlow logs a slow request with etcd's message and field names. It shows keys, but never values or credentials.
func (s *Server) logSlow(ctx context.Context, user, method string, req, resp any, sum *stage.Summary, err error) {
	line := s.cfg.Logger.Check(zap.WarnLevel, "request stats")
	if line == nil {
		return
	}
	var stages []zap.Field
	for i, d := range sum.Totals {
		if d > 0 {
			stages = append(stages, zap.Duration(stage.Stage(i).String(), d))
		}
	}
	fields := []zap.Field{
		zap.Time("start time", sum.Start), zap.Duration("time spent", sum.Took), zap.Dict("stages", stages...),
		zap.String("response type", method), zap.Error(err), zap.String("remote", auth.ClientAddress(ctx)),
	}
	if user != "" {
		fields = append(fields, zap.String("user", readableKey([]byte(user))))
	}
	if sum.Region != 0 {
		fields = append(fields, zap.Uint64("region", sum.Region), zap.Stringer("leader-id", raftid.StoreID(sum.Leader)))
	}
	if ops := operationsOf(req); ops.count > 0 {
		fields = append(fields, zap.Reflect("operations", ops.first), zap.Int("request count", ops.count))
	}
	if m, ok := req.(proto.Message); ok {
		fields = append(fields, zap.Int("request size", proto.Size(m)))
	}
	if m, ok := resp.(proto.Message); ok && err == nil {
		fields = append(fields, zap.Int64("response count", keysIn(m)), zap.Int("response size", proto.Size(m)))
	}
	line.Write(fields...)
}

// operation is the part of a key-value operation that may be logged.
type operation struct {
	Op       string `json:"op"`
	Key      string `json:"key"`
	End      string `json:"range_end,omitempty"`
	Limit    int64  `json:"limit,omitempty"`
	Revision int64  `json:"revision,omitempty"`
}

type operations struct {
	first []operation
	count int
}

// operationsOf describes a request. For a transaction, that includes its compares and both branches.
func operationsOf(req any) (ops operations) {
	ops.collect(req)
	return ops
}

func (o *operations) collect(req any) {
	switch r := req.(type) {
	case *pb.RangeRequest:
		op := operation{Op: "range", Limit: r.GetLimit(), Revision: r.GetRevision()}
		if r.GetCountOnly() {
			op.Op = "count"
		}
		o.add(op, r.GetKey(), r.GetRangeEnd())
	case *pb.PutRequest:
		o.add(operation{Op: "put"}, r.GetKey(), nil)
	case *pb.DeleteRangeRequest:
		o.add(operation{Op: "delete"}, r.GetKey(), r.GetRangeEnd())
	case *pb.TxnRequest:
		for _, c := range r.GetCompare() {
			o.add(operation{Op: "compare"}, c.GetKey(), c.GetRangeEnd())
		}
		o.collectBranch(r.GetSuccess())
		o.collectBranch(r.GetFailure())
	}
}

func (o *operations) collectBranch(branch []*pb.RequestOp) {
	for _, op := range branch {
		o.collect(requestOf(op))
	}
}

func (o *operations) add(op operation, key, end []byte) {
	if o.count++; o.count <= loggedOperationsMax {
		op.Key, op.End = readableKey(key), readableKey(end)
		o.first = append(o.first, op)
	}
}

// readableKey escapes a key as in a Go string. The result is valid UTF-8, which OTLP requires.
func readableKey(key []byte) string {
	if len(key) > loggedKeyBytesMax {
		return fmt.Sprintf("%s... (%d bytes)", readableKey(key[:loggedKeyBytesMax]), len(key))
	}
	quoted := strconv.Quote(string(key))
	return quoted[1 : len(quoted)-1]
}

// keysIn counts the keys that a response matched or deleted.
func keysIn(resp proto.Message) (n int64) {
	switch r := resp.(type) {
	case *pb.RangeResponse:
		return r.GetCount()
	case *pb.DeleteRangeResponse:
		return r.GetDeleted()
	case *pb.TxnResponse:
		for _, op := range r.GetResponses() {
			n += keysIn(op.GetResponseRange()) + keysIn(op.GetResponseDeleteRange()) + keysIn(op.GetResponseTxn())
		}
	}
	return n
}
