package history

import (
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// embed places a history under "w/" in a cluster where it makes only every tenth revision.
func embed(h *History) (w Window, events []*mvccpb.Event) {
	stretch := func(m proto.Message) proto.Message {
		m = proto.Clone(m)
		rewrite(m.ProtoReflect(), func(field protoreflect.Name, v protoreflect.Value) protoreflect.Value {
			if strings.HasSuffix(string(field), "revision") {
				return protoreflect.ValueOfInt64(10 * v.Int())
			}
			return v
		})
		return m
	}
	for rev := int64(2); rev <= h.Last(); rev++ {
		for _, key := range trafficKeys {
			before, after := state(h.States[rev-1]).get([]byte(key)), state(h.States[rev]).get([]byte(key))
			if before == after {
				continue
			}
			e := &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{ModRevision: 10 * rev}}
			if after != nil {
				e = &mvccpb.Event{Kv: stretch(after).(*mvccpb.KeyValue)}
			}
			e.Kv.Key = []byte("w/" + key)
			events = append(events, e)
		}
		events = append(events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("other"), ModRevision: 10*rev + 1}})
	}
	for _, op := range h.Ops {
		if op.Req = stretch(op.Req); op.OK() {
			op.Resp = stretch(op.Resp)
		}
	}
	return Window{Prefix: "w/", Base: 10}, events
}

func TestProjection(t *testing.T) {
	h := simulate(100, 1200)
	w, events := embed(h)
	check := func() []string {
		projected, violations := w.Project(h.Ops, events)
		return append(violations, CheckOrder(projected)...)
	}
	if v := check(); len(v) > 0 {
		t.Fatalf("a correct history was rejected: %s", v[0])
	}
	rng := rand.New(rand.NewPCG(0, 9))
	choose(h, rng, isPut).Resp.(*pb.PutResponse).Header.Revision++
	if len(check()) == 0 {
		t.Error("a put with another key's revision was accepted")
	}
	for _, wrong := range wrongs {
		if wrong.name == "a hole" {
			continue // it has no event
		}
		h = simulate(100, 1200)
		wrong.change(h, rand.New(rand.NewPCG(0, 9)))
		if w, events = embed(h); len(check()) == 0 {
			t.Errorf("%s was accepted", wrong.name)
		}
	}
}
