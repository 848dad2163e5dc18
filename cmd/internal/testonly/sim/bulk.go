package sim

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/region"
	"braid/region/host"
)

// With aim.bulk two keys make a large operation, and a sweep writes one key per batch.

var bulkAims = []string{"bulk", "bulkleases", "bulksnap", "bulkone", "bulkconvert", "bulkmerge", "bulklong"}

var bulkMutants = []Mutant{
	{"noescalation", "T8", "bulkleases", []string{"T8", "L2", "R1"}, nil},
	{"sweepfromstart", "T9", "bulkleases", []string{"T8", "holds"}, nil},
	{"sweepkeepscounts", "S7", "bulk", []string{"counts"}, nil},
	{"sweepresolves", "T9", "bulk", []string{"I4", "I7", "waits for revision"}, nil},
	{"sweepunannounced", "T9", "bulk", []string{"I7", "waits for revision"}, nil},
	{"renameanylock", "T10", "bulk", []string{"T8", "serializability", "evaluated on another state"}, nil},
	{"transferlocked", "T10", "bulklong", []string{"PROGRESS: attempt"}, nil},
}

func (s *store) observeSweeps(o *host.Observer) {
	o.Mismatch = func(err error) { s.w.fail("T8: store %d: %v", s.i, err) }
	swept := o.Swept
	o.Swept = func(p *region.Position) {
		s.w.stats.Sweeps++
		swept(p)
	}
}

// interruptSweep sometimes makes half a sweep durable, and crashes the store.
func (g *group) interruptSweep() {
	if w := g.s.w; g.replica != nil && g.replica.Applied().Sweep != nil && w.chance(6) {
		g.s.engine.Flush()
		w.crashSoon(g.s, 2)
	}
}

// clearingTxn puts the first two of some whole blocks' keys, and deletes the others with a range for each run of
// adjacent keys. The first key keeps its value if it has one.
func (c *checker) clearingTxn(o *op, keys []int) *pb.TxnRequest {
	o.keeps = key(keys[0])
	ops := []*pb.RequestOp{blindPut(keys[1], o.value)}
	var run *pb.DeleteRangeRequest
	for i := 2; i < len(keys); i++ {
		if run == nil || keys[i] != keys[i-1]+1 {
			run = &pb.DeleteRangeRequest{Key: key(keys[i]), PrevKv: c.w.chance(4)}
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: run}})
		}
		run.RangeEnd = key(keys[i] + 1)
	}
	c.w.rng.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
	keep := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: o.keeps, IgnoreValue: true}}}
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: o.keeps, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}},
		Success: slices.Insert(slices.Clone(ops), c.w.rng.IntN(len(ops)+1), keep),
		Failure: append(ops, blindPut(keys[0], o.value)),
	}
}
