package gateway

import (
	"hash/maphash"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
)

// costs adds up a request's work by tenant: a unit for each operation and compare, and one for each 4 KiB.
type costs struct {
	rater   Rater
	charges []admission.Charge
	bytes   []int64        // of each charge
	index   map[string]int // of charges, once there are several
}

// billOf returns what a key-value request may cost, or nil if none of its keys has a rate.
func billOf(rater Rater, req proto.Message) *admission.Bill {
	c := costs{rater: rater}
	c.add(req, nil)
	if len(c.charges) == 0 {
		return nil
	}
	for i := range c.charges {
		c.charges[i].Units = c.unitsOf(i)
	}
	return &admission.Bill{Charges: c.charges}
}

// measure adds what a request really cost to its bill.
func measure(rater Rater, bill *admission.Bill, req, resp proto.Message) {
	c := costs{rater: rater}
	c.add(req, resp)
	for i := range bill.Charges {
		charge := &bill.Charges[i]
		if j, ok := c.find(charge.Tenant); ok {
			charge.Used += c.unitsOf(j)
		}
	}
	bill.Measured = true
}

func (c *costs) unitsOf(i int) int64 { return c.charges[i].Units + c.bytes[i]/admission.BytesPerUnit }

func (c *costs) find(tenant []byte) (int, bool) {
	if c.index != nil {
		i, ok := c.index[string(tenant)]
		return i, ok
	}
	return 0, len(c.charges) == 1 && string(c.charges[0].Tenant) == string(tenant)
}

// values is how many values the response to an operation may have.
type values int

const (
	noValue values = iota
	oneValue
	manyValues
)

func returning(some, ranged bool) values {
	switch {
	case !some:
		return noValue
	case ranged:
		return manyValues
	}
	return oneValue
}

// add counts a request with its response. Without a response, both branches of a transaction count.
func (c *costs) add(req, resp proto.Message) {
	switch r := req.(type) {
	case *pb.RangeRequest:
		c.addKey(r.GetKey(), r, resp, returning(true, len(r.GetRangeEnd()) > 0 && r.GetLimit() != 1))
	case *pb.PutRequest:
		c.addKey(r.GetKey(), r, resp, returning(r.GetPrevKv(), false))
	case *pb.DeleteRangeRequest:
		c.addKey(r.GetKey(), r, resp, returning(r.GetPrevKv(), len(r.GetRangeEnd()) > 0))
	case *pb.TxnRequest:
		result, _ := resp.(*pb.TxnResponse)
		c.addTxn(r, result)
	}
}

var keySeed = maphash.MakeSeed()

func (c *costs) addTxn(r *pb.TxnRequest, result *pb.TxnResponse) {
	branches := [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()}
	if result.GetSucceeded() {
		branches = branches[:1]
	} else if result != nil {
		branches = branches[1:]
	}
	named := map[uint64]bool{}
	for _, branch := range branches {
		for i, op := range branch {
			var resp proto.Message
			if responses := result.GetResponses(); i < len(responses) {
				resp = responseOf(responses[i])
			}
			inner := requestOf(op)
			c.add(inner, resp)
			if keyed, ok := inner.(interface{ GetKey() []byte }); ok && len(r.GetCompare()) > 0 {
				named[maphash.Bytes(keySeed, keyed.GetKey())] = true
			}
		}
	}
	for _, compare := range r.GetCompare() {
		// An operation pays for one compare of its key, so that a compare-and-swap costs what a put does.
		hash := maphash.Bytes(keySeed, compare.GetKey())
		if named[hash] && len(compare.GetRangeEnd()) == 0 {
			named[hash] = false
			continue
		}
		c.addKey(compare.GetKey(), compare, nil, noValue)
	}
}

// addKey counts one operation or compare. The first for a tenant decides the flow.
func (c *costs) addKey(key []byte, req, resp proto.Message, returns values) {
	charge, rated := c.rater.Rate(key)
	if !rated {
		return
	}
	i, ok := c.find(charge.Tenant)
	if !ok {
		i = c.open(charge)
	}
	c.charges[i].Units++
	c.charges[i].Open = c.charges[i].Open || returns >= oneValue
	c.charges[i].Scan = c.charges[i].Scan || returns == manyValues
	c.bytes[i] += int64(proto.Size(req) + proto.Size(resp))
}

func (c *costs) open(charge admission.Charge) int {
	i := len(c.charges)
	if i == 1 {
		c.index = map[string]int{string(c.charges[0].Tenant): 0}
	}
	if i >= 1 {
		c.index[string(charge.Tenant)] = i
	}
	c.charges = append(c.charges, charge)
	c.bytes = append(c.bytes, 0)
	return i
}

func responseOf(op *pb.ResponseOp) proto.Message {
	switch o := op.GetResponse().(type) {
	case *pb.ResponseOp_ResponseRange:
		return o.ResponseRange
	case *pb.ResponseOp_ResponsePut:
		return o.ResponsePut
	case *pb.ResponseOp_ResponseDeleteRange:
		return o.ResponseDeleteRange
	case *pb.ResponseOp_ResponseTxn:
		return o.ResponseTxn
	}
	return nil
}
