package cases

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestNewestRevision checks that each of seven members knows the newest revision as an etcd would, whatever it holds.
func TestNewestRevision(t *testing.T) {
	var s *store
	var large *largecluster.Layout
	if *onEtcd {
		s = start(t, largecluster.Members, oneRegion)
	} else {
		s = start(t, largecluster.Members, straddling, fmt.Sprint("--region-replicas=", largecluster.Replicas))
		large = tc.Value(largecluster.Arrange(bounds.Context(t), s.Cluster, s.root.Flags()...))(t)
	}
	t.Run("quiet cluster", func(t *testing.T) { quietClusterIsCurrent(s.with(t, s.conns...)) })
	if *onEtcd {
		return // the other cases leave a member no time to learn of a write, so etcd's followers sometimes fail them
	}
	t.Run("pages", func(t *testing.T) { pagesAtFirstRevision(s.with(t, s.conns...)) })
	t.Run("STM", func(t *testing.T) { serializableSTM(s.with(t, s.conns...)) })
	t.Run("progress", func(t *testing.T) { progressCoversWrites(s.with(t, s.conns...)) })
	t.Run("lost quorums", func(t *testing.T) { readsWithoutQuorums(s.with(t, s.conns...), large) })
}

func pageAt(revision int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Serializable: true, Revision: revision, Limit: 1}
}

// pagesAtFirstRevision reads each page of a list from another member, as a client with all endpoints does.
func pagesAtFirstRevision(s *store) {
	for round := range 3 * len(s.Nodes) {
		s.put(threeKeys[round%len(threeKeys)], "v")
		first := s.get(0, pageAt(0)).Header.Revision
		for page := range 3 {
			s.get((round+page)%len(s.Nodes), pageAt(first))
		}
	}
	for node := range s.Nodes {
		_, err := s.kv(node).Range(bounds.Context(s.t), pageAt(s.revision()+1))
		if !refused(err, codes.OutOfRange, textFuture) {
			s.t.Errorf("%s: a read of the next revision got %v", s.Nodes[node].Name, err)
		}
	}
}

// serializableSTM runs transactions whose later reads are serializable, at the revision of their first.
func serializableSTM(s *store) {
	const rounds = 21
	client := s.client()
	for range rounds {
		_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
			for _, key := range threeKeys {
				stm.Put(key+"/stm", stm.Get(key+"/stm")+"x")
			}
			return nil
		}, concurrency.WithAbortContext(bounds.Context(s.t)))
		tc.Must(s.t, err)
	}
	resp := tc.Value(client.Get(bounds.Context(s.t), "t/stm"))(s.t)
	if got := len(resp.Kvs[0].Value); got != rounds {
		s.t.Errorf("%d of %d transactions took effect", got, rounds)
	}
}

// quietClusterIsCurrent asks every member a moment after a put. The moment includes a linearizable read at each of
// the others, so it is many round trips long on a busy machine too.
func quietClusterIsCurrent(s *store) {
	for round := range 2 * len(s.Nodes) {
		node := round % len(s.Nodes)
		other := (node + 1) % len(s.Nodes)
		put := &pb.PutRequest{Key: []byte(threeKeys[round%len(threeKeys)]), Value: []byte(strconv.Itoa(round))}
		rev := tc.Value(s.kv(other).Put(bounds.Context(s.t), put))(s.t).Header.Revision
		time.Sleep(100 * time.Millisecond)
		for i := range s.Nodes {
			if i != node {
				s.get(i, &pb.RangeRequest{Key: put.Key})
			}
		}
		ctx, cancel := context.WithCancel(bounds.Context(s.t))
		w := s.watch(ctx, node)
		w.create(&pb.WatchCreateRequest{Key: put.Key})
		created := w.created().Header.Revision
		cancel()
		read := s.get(node, &pb.RangeRequest{Key: put.Key, Serializable: true}).Header.Revision
		if created != rev || read != rev {
			s.t.Errorf("%s: after the put of revision %d, a watch began at %d and a serializable read saw %d", s.Nodes[node].Name, rev, created, read)
		}
	}
}

// progressWait is how long a progress request waits before it settles for a lower revision.
const progressWait = 80 * time.Millisecond

// progressCoversWrites requests progress right after a put to other keys has been acknowledged.
func progressCoversWrites(s *store) {
	ctx := tc.Within(s.t, time.Duration(len(s.Nodes))*bounds.Timeout)
	watches := make([]*watching, len(s.Nodes))
	for node := range watches {
		watches[node] = s.watch(ctx, node)
		watches[node].create(&pb.WatchCreateRequest{Key: []byte("c"), RangeEnd: []byte("j")})
		watches[node].created()
	}
	for node, w := range watches {
		inTime := 0
		for round := 0; inTime < 10; round++ {
			writer := (node + 1 + round%(len(s.Nodes)-1)) % len(s.Nodes)
			rev := tc.Value(s.kv(writer).Put(ctx, &pb.PutRequest{Key: []byte("t")}))(s.t).Header.Revision
			asked := time.Now()
			tc.Must(s.t, w.askProgress())
			got := w.next().Header.Revision
			if time.Since(asked) >= progressWait {
				continue
			}
			inTime++
			if got != rev {
				s.t.Errorf("%s: progress at revision %d after the put of %d", s.Nodes[node].Name, got, rev)
			}
		}
	}
}

// readsWithoutQuorums takes the quorum of one region away, and then PD's.
func readsWithoutQuorums(s *store, large *largecluster.Layout) {
	var list struct{ Regions []tc.Region }
	tc.Must(s.t, s.braid(0, &list, "region", "list"))
	voters, reader := large.Nodes[2:], s.nodeNamed(large.Drained.Name)
	first := slices.DeleteFunc(slices.Clone(voters), func(n *proc.Node) bool { return !list.Regions[0].Has(n.Name) })[:2]
	intact := slices.IndexFunc(list.Regions, func(r tc.Region) bool { return !r.Has(first[0].Name) || !r.Has(first[1].Name) })
	if intact < 0 {
		s.t.Fatalf("all regions share two voters: %v", list.Regions)
	}
	key := []byte(threeKeys[intact])
	s.expectFaults()
	w := s.watch(bounds.Context(s.t), reader)
	quiet := threeKeys[intact] + "/quiet"
	w.create(&pb.WatchCreateRequest{Key: []byte(quiet)})
	w.created()
	s.awaitStart(quiet, w)

	for _, n := range first {
		tc.Must(s.t, n.Kill())
	}
	var rev int64
	tc.Must(s.t, s.whenAvailable(bounds.Context(s.t), func(ctx context.Context) error {
		resp, err := s.kv(reader).Put(ctx, &pb.PutRequest{Key: key, Value: []byte("last")})
		rev = resp.GetHeader().GetRevision()
		return err
	}))
	readsLast := func(when string, req *pb.RangeRequest) {
		resp, err := s.kv(reader).Range(bounds.Context(s.t), req)
		if err != nil || len(resp.Kvs) != 1 || resp.Kvs[0].ModRevision != rev {
			s.t.Errorf("%s: %v got %v, %v; want the put of revision %d", when, req, resp, err, rev)
		}
	}
	readsLast("without another region's quorum", &pb.RangeRequest{Key: key})
	readsLast("without another region's quorum", &pb.RangeRequest{Key: key, Serializable: true, Revision: rev})

	third := slices.IndexFunc(voters, func(n *proc.Node) bool { return n.Running() })
	tc.Must(s.t, voters[third].Kill())
	readsLast("without PD's quorum", &pb.RangeRequest{Key: key, Serializable: true})
	readsLast("without PD's quorum", &pb.RangeRequest{Key: key, Serializable: true, Revision: rev})
	// The deadline is below the request timeout, which the read must not wait for.
	_, err := s.kv(reader).Range(tc.Within(s.t, 5*time.Second), &pb.RangeRequest{Key: key, Serializable: true, Revision: rev + 1000})
	if status.Code(err) != codes.Unavailable {
		s.t.Errorf("without PD's quorum, a read of a later revision got %v, want Unavailable", err)
	}
	tc.Must(s.t, w.askProgress())
	if r := w.next(); r.WatchId != -1 {
		s.t.Errorf("without PD's quorum, a progress request got %v", r)
	}
}
