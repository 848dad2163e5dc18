package history

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Window is a part of a long history that can be checked alone: the keys under Prefix, from a
// revision Base at which there are none. Recorded calls do not show the prefix.
type Window struct {
	Prefix string
	Base   int64
}

// Project returns the history that the calls would have had on a new cluster of their own, by
// renumbering the revisions that changed the window's keys. events are all events after Base, in order.
// It also returns the violations that renumbering would hide.
func (w Window) Project(ops []*Op, events []*mvccpb.Event) (h *History, violations []string) {
	h = &History{States: make([][]*mvccpb.KeyValue, 2)}
	revisions := []int64{w.Base} // revisions[i] becomes i+1
	renumber := func(m proto.Message, wrote bool) proto.Message {
		m = proto.Clone(m)
		rewrite(m.ProtoReflect(), func(field protoreflect.Name, v protoreflect.Value) protoreflect.Value {
			if !strings.HasSuffix(string(field), "revision") || v.Int() == 0 {
				return v
			}
			i, found := slices.BinarySearch(revisions, v.Int())
			if found {
				i++
			} else if field != "revision" || wrote {
				violations = append(violations, fmt.Sprintf("%s %d changed no key under %q", field, v.Int(), w.Prefix))
			}
			return protoreflect.ValueOfInt64(int64(i))
		})
		return m
	}
	for _, e := range events {
		key, ok := bytes.CutPrefix(e.Kv.Key, []byte(w.Prefix))
		if !ok {
			continue
		}
		if e.Kv.ModRevision > revisions[len(revisions)-1] {
			revisions = append(revisions, e.Kv.ModRevision)
			h.States = append(h.States, slices.Clone(h.States[h.Last()]))
		}
		s := state(h.States[h.Last()])
		i, exists := s.find(key)
		if exists {
			s = slices.Delete(s, i, i+1)
		}
		if e.Type == mvccpb.Event_PUT {
			kv := renumber(e.Kv, true).(*mvccpb.KeyValue)
			kv.Key = key
			s = slices.Insert(s, i, kv)
		}
		h.States[h.Last()] = s
	}
	lower := (&History{Ops: ops}).lowerBounds()
	for _, op := range ops {
		if r, ok := op.Req.(*pb.RangeRequest); ok && !op.OK() && r.Revision > lower[op] {
			continue // it may have been a future revision, which has no number in the window
		}
		if op.Serializable() && op.Revision() < w.Base {
			continue
		}
		if op.OK() && !op.Serializable() && op.Revision() < lower[op] {
			violations = append(violations, fmt.Sprintf("stale: revision %d had been seen before this was sent: %s", lower[op], op))
		}
		projected := *op
		projected.Req = renumber(op.Req, false)
		if op.OK() {
			projected.Resp = renumber(op.Resp, op.Wrote())
		}
		h.Ops = append(h.Ops, &projected)
	}
	return h, violations[:min(len(violations), violationsMax)]
}

// intercept adds the prefix to the keys of a request and removes it from those of the response.
func (w Window) intercept(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if w.Prefix == "" {
		return invoke(ctx, method, req, resp, conn, opts...)
	}
	mapKeys := func(m proto.Message, f func([]byte) []byte) {
		rewrite(m.ProtoReflect(), func(field protoreflect.Name, v protoreflect.Value) protoreflect.Value {
			if field == "key" || field == "range_end" {
				return protoreflect.ValueOfBytes(f(v.Bytes()))
			}
			return v
		})
	}
	prefixed := proto.Clone(req.(proto.Message))
	mapKeys(prefixed, func(key []byte) []byte { return append([]byte(w.Prefix), key...) })
	err := invoke(ctx, method, prefixed, resp, conn, opts...)
	mapKeys(resp.(proto.Message), func(key []byte) []byte { return bytes.TrimPrefix(key, []byte(w.Prefix)) })
	return err
}

// rewrite replaces every populated scalar field of m and of the messages in it.
func rewrite(m protoreflect.Message, f func(protoreflect.Name, protoreflect.Value) protoreflect.Value) {
	for field, v := range m.Range {
		switch {
		case field.Message() == nil:
			m.Set(field, f(field.Name(), v))
		case field.IsList():
			for i := range v.List().Len() {
				rewrite(v.List().Get(i).Message(), f)
			}
		default:
			rewrite(v.Message(), f)
		}
	}
}
