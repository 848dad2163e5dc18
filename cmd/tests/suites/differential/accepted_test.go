package main

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

func TestHashThatEtcdHasDropped(t *testing.T) {
	setup := etcdSetup(t)
	setup.Braid, setup.OwnFlags = tc.Value(etcdbin.Braid())(t), true
	s := tc.Value(NewSession(t.Context(), setup))(t)
	t.Cleanup(func() { tc.Must(t, s.Close()) })
	step := func(r Request) {
		t.Helper()
		if d := tc.Value(s.Step(t.Context(), r))(t); d != nil {
			t.Fatal(d)
		}
	}
	compact := func(physical bool) {
		t.Helper()
		step(Request{"Put", &pb.PutRequest{Key: []byte("a"), Value: []byte("v")}})
		step(Request{"Compact", &pb.CompactionRequest{Revision: s.world.current, Physical: physical}})
	}
	compact(true)
	hash := Request{"HashKV", &pb.HashKVRequest{Revision: s.world.compact}}

	// etcd keeps no hash of a compaction that overlaps the previous one, so it may take more than ten.
	tc.Bounds{Timeout: time.Minute, Interval: 10 * time.Millisecond}.Eventually(t, "etcd drops the hash", func(ctx context.Context) error {
		compact(false)
		if s.etcd.Do(ctx, hash).OK() {
			return errors.New("it still has it")
		}
		return nil
	})
	step(hash)
	if n := s.stats.Accepted["hash that etcd has dropped"]; n != len(s.tested) {
		t.Errorf("the difference was accepted for %d of %d stores", n, len(s.tested))
	}

	store := s.tested[0]
	wrong := store.Do(t.Context(), hash)
	wrong.Msg.(*pb.HashKVResponse).Hash++
	if s.judge(hash, s.etcd.Do(t.Context(), hash), store, wrong) == nil {
		t.Error("a wrong hash was accepted")
	}
}
