package router_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// TestHashIsEtcds compares with what etcd 3.7.3's storage computes for the same history.
func TestHashIsEtcds(t *testing.T) {
	type want struct {
		rev   int64
		hash  uint32
		at    int64
		floor int64
		now   int64
	}
	for _, borders := range [][]string{nil, {"k1", "k3", "m"}} {
		s := routertest.New(borders...)
		r := router.New(s, s, router.Options{})
		expect := func(list ...want) {
			t.Helper()
			for _, w := range list {
				h, err := r.HashKV(t.Context(), w.rev)
				got := want{w.rev, h.Hash, int64(h.At), int64(h.Floor), int64(h.Revision)}
				if err != nil || got != w {
					t.Errorf("%d regions: got %+v (%v), want %+v", len(borders)+1, got, err, w)
				}
			}
		}
		expect(want{0, 0x40a4756d, 1, -1, 1})
		for i := range 5 {
			put(t, r, fmt.Sprintf("k%d", i), fmt.Sprintf("v%d", i))
		}
		if _, err := s.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{
			RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("k0"), RangeEnd: []byte("k2")}}}}}); err != nil {
			t.Fatal(err)
		}
		put(t, r, "k0", "again")
		put(t, r, "k3", "more")
		put(t, r, "m", "")
		expect(want{0, 0x7ac869de, 10, -1, 10}, want{4, 0xfbbba3e9, 4, -1, 10}, want{7, 0xde8c5b3a, 7, -1, 10}, want{-3, 0x40a4756d, -3, -1, 10})
		if _, err := r.Compact(t.Context(), &pb.CompactionRequest{Revision: 7}); err != nil {
			t.Fatal(err)
		}
		expect(want{0, 0x8ee48ae8, 10, 7, 10}, want{8, 0xbe4b2d22, 8, 7, 10}, want{9, 0xdc6fd0e2, 9, 7, 10})
	}
}

// TestHashOutlivesCompaction: at the revision of a physical compaction the hash stays what it was,
// with the floor of then, also when later compactions pass it by. The values are etcd's.
func TestHashOutlivesCompaction(t *testing.T) {
	for _, splits := range [][]string{nil, {"k1", "k3", "l"}} {
		s := routertest.New(splits...)
		r := router.New(s, s, router.Options{})
		for i := range 6 {
			put(t, r, fmt.Sprintf("k%d", i%4), fmt.Sprintf("v%d", i))
		}
		before := func(rev int64) router.KVHash {
			h, err := r.HashKV(t.Context(), rev)
			if err != nil {
				t.Fatal(err)
			}
			return h
		}
		at5, at6 := before(5), before(6)
		for _, c := range []*pb.CompactionRequest{{Revision: 5, Physical: true}, {Revision: 6}} {
			if _, err := r.Compact(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		if h := before(5); h != at5 {
			t.Errorf("%+v after the compaction, %+v before", h, at5)
		}
		if h := before(6); h.Hash == at6.Hash || h.Floor != 6 {
			t.Errorf("a compaction that nobody hashed before has %+v", h)
		}
	}
}

// movingStores fails every hash stream after a few records, as replica moves do.
type movingStores struct{ *routertest.Store }

func (s movingStores) Hash(ctx context.Context, regions []pdpb.Descriptor, req router.HashRequest) ([]router.HashStream, error) {
	streams, err := s.Store.Hash(ctx, regions, req)
	for i := range streams {
		streams[i] = &interruptedStream{streams[i], req.From, 4}
	}
	return streams, err
}

type interruptedStream struct {
	router.HashStream
	from mvcc.Revision
	left int
}

func (s *interruptedStream) Next(ctx context.Context) ([]regionpb.HashRecord, error) {
	if s.left == 0 {
		return nil, regionpb.ErrorOf(regionpb.EpochMismatch)
	}
	block, err := s.HashStream.Next(ctx)
	block = slices.DeleteFunc(block, func(r regionpb.HashRecord) bool { return r.Rev < s.from })
	block = block[:min(len(block), s.left)]
	s.left -= len(block)
	return block, err
}

func TestHashResumes(t *testing.T) {
	s := routertest.New("k3")
	r := router.New(s, s, router.Options{})
	for i := range 60 {
		put(t, r, fmt.Sprintf("k%d", i%7), fmt.Sprint(i))
	}
	want, err := r.HashKV(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	got, err := router.New(s, movingStores{s}, router.Options{RequestTimeout: time.Millisecond}).HashKV(t.Context(), 0)
	if err != nil || got != want {
		t.Fatalf("got %+v, %v, want %+v", got, err, want)
	}
}

// longStores has one stream with a version at each revision through last. Each takes 10 ms.
type longStores struct {
	*routertest.Store
	last mvcc.Revision
}

func (s longStores) Hash(context.Context, []pdpb.Descriptor, router.HashRequest) ([]router.HashStream, error) {
	return []router.HashStream{&longStream{last: s.last}}, nil
}

type longStream struct {
	sent, last mvcc.Revision
	block      [1]regionpb.HashRecord
}

func (s *longStream) Next(context.Context) ([]regionpb.HashRecord, error) {
	if s.sent == s.last {
		return nil, io.EOF
	}
	time.Sleep(10 * time.Millisecond)
	s.sent++
	s.block[0] = regionpb.HashRecord{Rev: s.sent, Len: 1}
	return s.block[:], nil
}

func (*longStream) Close() error { return nil }

func TestLongHashReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := routertest.New()
		var reports []int64
		r := router.New(s, longStores{s, 2500}, router.Options{HashProgress: func(versions int64) { reports = append(reports, versions) }})
		if _, err := r.HashKV(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		if want := []int64{1024, 2048}; !slices.Equal(reports, want) {
			t.Errorf("got the reports %v, want %v", reports, want)
		}
	})
}
