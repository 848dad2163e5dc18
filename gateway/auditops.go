package gateway

import (
	"bytes"
	"encoding/json"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// auditedOperation is an operation in an audit record.
type auditedOperation struct {
	operation
	Values *limitValues `json:"values,omitempty"`
}

// limitValues is the value of a key below LimitsPrefix.
type limitValues struct {
	Size   int64 `json:"size,omitempty"`
	Rate   int64 `json:"rate,omitempty"`
	Weight int64 `json:"weight,omitempty"`
}

// auditedOperations lists the writes that a call made, or may have made. Of a refused call it lists only the first few
// operations, so that refusals cannot crowd out other records. count includes those that are left out.
func auditedOperations(req, resp any, failed, uncertain bool) (ops []auditedOperation, count int) {
	switch r := req.(type) {
	case *pb.PutRequest:
		return []auditedOperation{describePut(r)}, 1
	case *pb.TxnRequest:
		if executed, _ := resp.(*pb.TxnResponse); !failed {
			ops = appendWrites(nil, r, executed)
			return ops, len(ops)
		}
		if uncertain {
			ops = appendWrites(nil, r, nil)
			return ops, len(ops)
		}
	}
	few := operationsOf(req)
	for _, op := range few.first {
		ops = append(ops, auditedOperation{operation: op})
	}
	return ops, few.count
}

// appendWrites adds the puts and deletions that a transaction executed. Without a response, it adds those of all branches.
func appendWrites(ops []auditedOperation, req *pb.TxnRequest, resp *pb.TxnResponse) []auditedOperation {
	if resp == nil || resp.Succeeded {
		ops = appendBranch(ops, req.Success, resp.GetResponses())
	}
	if resp == nil || !resp.Succeeded {
		ops = appendBranch(ops, req.Failure, resp.GetResponses())
	}
	return ops
}

func appendBranch(ops []auditedOperation, branch []*pb.RequestOp, responses []*pb.ResponseOp) []auditedOperation {
	for i, op := range branch {
		switch r := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			ops = append(ops, describePut(r.RequestPut))
		case *pb.RequestOp_RequestDeleteRange:
			deletion := operation{Op: "delete", Key: readableKey(r.RequestDeleteRange.GetKey()), End: readableKey(r.RequestDeleteRange.GetRangeEnd())}
			ops = append(ops, auditedOperation{operation: deletion})
		case *pb.RequestOp_RequestTxn:
			var executed *pb.TxnResponse
			if i < len(responses) {
				executed = responses[i].GetResponseTxn()
			}
			ops = appendWrites(ops, r.RequestTxn, executed)
		}
	}
	return ops
}

// describePut includes the numbers of a well-formed limit. No other value may reach the log.
func describePut(put *pb.PutRequest) auditedOperation {
	op := auditedOperation{operation: operation{Op: "put", Key: readableKey(put.GetKey())}}
	if bytes.HasPrefix(put.GetKey(), []byte(LimitsPrefix)) {
		decoder := json.NewDecoder(bytes.NewReader(put.Value))
		decoder.DisallowUnknownFields()
		if values := new(limitValues); decoder.Decode(values) == nil {
			op.Values = values
		}
	}
	return op
}
