package large

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	tc "braid/cmd/tests/testcluster"
)

// The field numbers of backup.proto, whose Go package this module cannot import.
const (
	responseHeader, responseKeys                        = 1, 2
	headerCluster, headerRevision, headerKeys, splitKey = 1, 2, 3, 5
	keyName, keyCreate, keyMod, keyVersion, keyValue    = 1, 2, 3, 4, 5
)

func appendNumber(b []byte, field protowire.Number, n int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(n))
}

func appendBytes(b []byte, field protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
}

// exporter serves the data set as a cluster's export, so that braid backup writes the files.
type exporter struct {
	model
	bytes atomic.Int64
}

func (e *exporter) export(_ any, stream grpc.ServerStream) error {
	if method, _ := grpc.MethodFromServerStream(stream); method != "/braid.backup.v1.Backup/Export" {
		return status.Error(codes.Unimplemented, method)
	}
	send := func(encoded []byte) error {
		var response emptypb.Empty
		response.ProtoReflect().SetUnknown(encoded)
		return stream.SendMsg(&response)
	}
	if err := send(appendBytes(nil, responseHeader, e.header())); err != nil {
		return err
	}
	var page, record, key, value []byte
	var bytes int64
	for i := range e.keys {
		key = e.appendKey(key[:0], i)
		value = e.appendOriginal(value[:0], i)
		bytes += int64(len(key) + len(value))
		record = appendBytes(record[:0], keyName, key)
		record = appendNumber(record, keyCreate, e.created(i))
		record = appendNumber(record, keyMod, e.created(i))
		record = appendNumber(record, keyVersion, 1)
		record = appendBytes(record, keyValue, value)
		page = appendBytes(page, responseKeys, record)
		if len(page) >= mib || i == e.keys-1 {
			if err := send(page); err != nil {
				return err
			}
			page = make([]byte, 0, cap(page)) // gRPC may still read the last one
		}
	}
	e.bytes.Store(bytes)
	return nil
}

// header starts a region at most volumes, so that even a small cluster has some to move. The first volume to be
// deleted shares its regions with its neighbours.
func (e *exporter) header() []byte {
	b := appendNumber(nil, headerCluster, 1)
	b = appendNumber(b, headerRevision, e.backupRevision())
	b = appendNumber(b, headerKeys, e.keys)
	for v := int64(1); v < volumes; v++ {
		if v != firstDoomed && v != firstDoomed+1 {
			b = appendBytes(b, splitKey, []byte(e.prefix(v)))
		}
	}
	return b
}

func (s *stage) generateBackup() {
	e := &exporter{model: s.model}
	listener := tc.Value(net.Listen("tcp", tc.FreeAddr(s.t)))(s.t)
	server := grpc.NewServer(grpc.UnknownServiceHandler(e.export))
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	defer func() {
		server.Stop()
		tc.Must(s.t, <-served)
	}()
	began := time.Now()
	s.finish("generating", bounds.Run(s.t, s.bin, "backup", s.backupDir(), "--endpoints=http://"+listener.Addr().String()), began)
	s.state.Bytes = e.bytes.Load()
	s.note("generation, time", time.Since(began).Seconds(), "s")
	s.note("size of the backup", float64(tc.Value(diskUse(s.backupDir()))(s.t))/mib, "MiB")
}

// restore starts the life over, from a generated backup.
func (s *stage) restore() {
	s.state.Results = map[string]result{}
	tc.Must(s.t, s.save())
	tc.Must(s.t, s.removeData())
	s.state = newState()
	s.deletedVolumes = 0
	s.generateBackup()

	count := replicas
	if *oneNode {
		count = 1
	}
	for range count {
		s.newMember().Phase = serving
	}
	s.restoreMembers("--keep-revision")
	stored := tc.Value(diskUse(s.founders()[0].DataDir()))(s.t)
	s.state.Compression = float64(s.state.Bytes) / float64(stored)
	s.note("size of one copy", float64(stored)/mib, "MiB")
	s.note("compression", s.state.Compression, "to 1")
}

// rebuild destroys all members, and restores them from the backup of the stage backup.
func (s *stage) rebuild() {
	if !s.state.BackedUp {
		s.t.Fatal("there is no current backup; run the stage backup first")
	}
	for _, m := range s.state.Members {
		tc.Must(s.t, os.RemoveAll(s.dataDir(m)))
	}
	clear(s.nodes)
	s.restoreMembers()
	began := time.Now()
	var mebibytes []float64
	for _, n := range s.c.Nodes {
		mebibytes = append(mebibytes, float64(tc.Value(diskUse(n.DataDir()))(s.t))/mib)
	}
	s.note("disk use, furthest from the mean", 100*deviation(mebibytes), "%")
	s.settle()
	s.note("snapshots received after the start", float64(len(s.receivedCopies(began))), "snapshots")
}

// restoreMembers restores the backup on all serving members at once, deletes it, and starts them.
func (s *stage) restoreMembers(flags ...string) {
	members := s.membersIn(serving)
	var peers []string
	for _, m := range members {
		peers = append(peers, m.Name+"="+m.peerURL())
	}
	for _, m := range members {
		m.InitialCluster, m.Join = strings.Join(peers, ","), ""
	}
	tc.Must(s.t, s.save())

	began := time.Now()
	var restores []*tc.Command
	for _, n := range s.nodesOf(members) {
		words := slices.Concat(n.Wrap, []string{s.bin, "restore", s.backupDir(), replicasFlag, "--name=" + n.Name, "--data-dir=" + n.DataDir(),
			"--initial-cluster=" + n.InitialCluster, "--initial-advertise-peer-urls=" + n.PeerURL()}, flags)
		restores = append(restores, bounds.Run(s.t, words[0], words[1:]...))
	}
	var c cost
	for _, cmd := range restores {
		_, cpu := s.finish("braid restore", cmd, began)
		c.cpuSeconds += cpu.Seconds()
	}
	c.seconds = time.Since(began).Seconds()
	s.notePerKey("restore", c, s.keys*int64(min(len(members), replicas)))
	s.state.BackedUp = false
	tc.Must(s.t, os.RemoveAll(s.backupDir()))

	s.doing("starting the nodes")
	s.note("first start", s.start(s.nodesOf(members)...).Seconds(), "s")
}

const ageRounds, ageWriters = 10, 128

// age rewrites and deletes keys in random order, and compacts after each round. It repeats an interrupted round.
func (s *stage) age() {
	if s.state.AgedRounds == ageRounds {
		s.state.AgedRounds = 0
	}
	blocks := rand.New(rand.NewPCG(1, 1)).Perm(int(s.keys / blockKeys))
	first := s.state.AgedRounds * len(blocks) / ageRounds
	var repeated atomic.Int64
	c := s.measure(s.c.Running, func() {
		for round := s.state.AgedRounds; round < ageRounds; round++ {
			group, ctx := errgroup.WithContext(s.ctx)
			group.SetLimit(ageWriters)
			for i := round * len(blocks) / ageRounds; i < (round+1)*len(blocks)/ageRounds && ctx.Err() == nil; i++ {
				s.doing("changed %d of %d keys", i, len(blocks))
				group.Go(func() error { return s.change(ctx, int64(blocks[i]), &repeated) })
			}
			tc.Must(s.t, group.Wait())
			tc.Must(s.t, s.ctx.Err())
			tc.Value(s.load.client.Compact(s.ctx, s.awaitLoad()))(s.t)
			s.state.AgedRounds = round + 1
			tc.Must(s.t, s.save())
		}
	})
	s.add(c.cpuPer("CPU per change", int64(len(blocks)-first), 0))
	s.note("repeated changes", float64(repeated.Load()), "requests")
}

// change ages a block. The writers saturate the cluster, so it repeats a request that was too slow.
func (s *stage) change(ctx context.Context, block int64, repeated *atomic.Int64) (err error) {
	i, deleted := changed(block)
	timedOut := bounds.Retry(ctx, func(ctx context.Context) error {
		if deleted || s.volumeDeleted(i) {
			_, err = s.load.client.Delete(ctx, s.key(i))
		} else {
			_, err = s.load.client.Put(ctx, s.key(i), string(s.appendRewritten(nil, i)))
		}
		if !tooSlow(err) {
			return nil
		}
		repeated.Add(1)
		return err
	})
	if timedOut != nil {
		return fmt.Errorf("changing %q is still too slow after %v: %w", s.key(i), bounds.Timeout, timedOut)
	}
	return err
}
