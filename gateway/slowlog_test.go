package gateway

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"braid/internal/stage"
)

func TestSlowLogShowsKeysButNoSecrets(t *testing.T) {
	const secret = "hunter2"
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: []byte(secret)}}}
	found := &pb.RangeResponse{Count: 3, Kvs: []*mvccpb.KeyValue{{Value: []byte(secret)}}}
	for name, tc := range map[string]struct {
		req, resp proto.Message
		want      string
	}{
		"range": {&pb.RangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0"), Limit: 1}, found,
			`[{"op":"range","key":"/a/","range_end":"/a0","limit":1}],"request count":1,"request size":12,"response count":3,"response size":13`},
		"binary key": {&pb.DeleteRangeRequest{Key: []byte("é\xff\n"), RangeEnd: []byte{0}}, nil, `"key":"é\\xff\\n","range_end":"\\x00"`},
		"long key":   {&pb.PutRequest{Key: bytes.Repeat([]byte("k"), 5000), Value: []byte(secret)}, nil, `kk... (5000 bytes)"`},
		"nested": {&pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("c"), TargetUnion: &pb.Compare_Value{Value: []byte(secret)}}},
			Failure: []*pb.RequestOp{{}, {Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}}}},
		}, nil, `[{"op":"compare","key":"c"},{"op":"put","key":"k"}]`},
		"many operations": {&pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{put}, 100)},
			&pb.TxnResponse{Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: found}}}},
			`"request count":100,"request size":1600,"response count":3`},
		"login": {&pb.AuthenticateRequest{Password: secret}, &pb.AuthenticateResponse{Token: secret}, `"stages":{"read-point":"1s"}`},
	} {
		var out strings.Builder
		encoder := zapcore.NewJSONEncoder(zapcore.EncoderConfig{EncodeDuration: zapcore.StringDurationEncoder})
		s := &Server{cfg: Config{Logger: zap.New(zapcore.NewCore(encoder, zapcore.AddSync(&out), zap.WarnLevel))}}
		var sum stage.Summary
		sum.Totals[stage.ReadPoint] = time.Second
		s.logSlow(t.Context(), "", "method", tc.req, tc.resp, &sum, nil)
		if got := out.String(); !strings.Contains(got, tc.want) || strings.Contains(got, secret) || len(got) > 1000 {
			t.Errorf("%s: logged %s, want a short line with %s", name, got, tc.want)
		}
	}
}
