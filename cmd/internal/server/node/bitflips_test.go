package node

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/recovery"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
)

var (
	flipSeeds = flag.Int("flip-seeds", 3, "how many seeds TestBitFlips runs")
	flipFirst = flag.Uint64("flip-first", 1, "the first seed of TestBitFlips")
)

const (
	flipRegions     = "abcd" // the first byte of each region's keys
	flipKeys        = 256    // per region
	flipValueBytes  = 4 << 10
	flipRegionBytes = flipKeys * flipValueBytes
)

func flipKey(region byte, i int) []byte { return fmt.Appendf(nil, "%c%03d", region, i) }

func flipValue(region byte, i int) []byte {
	value := make([]byte, flipValueBytes)
	rand.NewChaCha8([32]byte{region, byte(i)}).Read(value)
	return value
}

// flipCluster is a stopped cluster on small disks, in which every member holds every region.
type flipCluster struct {
	*testCluster
	disks    []*smallDisk
	regions  map[byte]pdpb.Descriptor
	headroom int64
	conns    []*grpc.ClientConn // outlive restarts
}

func newFlipCluster(t *testing.T, size int) *flipCluster {
	c := &flipCluster{testCluster: newCluster(t, size, splitAt("b", "c", "d")), regions: map[byte]pdpb.Descriptor{}}
	c.hastenHealth()
	for _, n := range c.nodes {
		c.disks = append(c.disks, n.limitDisk(64<<20))
		n.tune.stateFS = nil // it measures the directory for every write, and these disks stay far from ENOSPC
		conn := mustDo[*grpc.ClientConn](t)(grpc.NewClient(n.cfg.ListenClientURLs[0].Host, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, MaxDelay: 50 * time.Millisecond}, MinConnectTimeout: patience})))
		t.Cleanup(func() { c.noError(conn.Close()) })
		c.conns = append(c.conns, conn)
	}
	c.start(c.nodes...)
	first := c.nodes[0]
	for _, region := range []byte(flipRegions) {
		for i := 0; i < flipKeys; {
			txn := &pb.TxnRequest{}
			for ; len(txn.Success) < 64; i++ {
				txn.Success = append(txn.Success, opPut(string(flipKey(region, i)), string(flipValue(region, i))))
			}
			c.noError(second(first.kv.Txn(within(t), txn)))
		}
		c.regions[region] = first.regionOf(string(region))
	}
	for _, n := range c.nodes {
		c.eventually("every replica has applied the writes", func() bool { return n.n.engine.LiveKeys() == int64(len(flipRegions)*flipKeys) })
	}
	c.headroom = first.n.space.Data.Sample().Headroom
	c.stop(c.nodes...)
	return c
}

// leaveSpare lets another program fill a member's disk, until new replicas may take only spare bytes.
func (c *flipCluster) leaveSpare(member int, spare int64) {
	d := c.disks[member]
	d.foreign.Add(d.available() - c.headroom - c.headroom/8 - spare)
}

// damage flips a bit in one value in the middle of a region.
func (c *flipCluster) damage(member int, region byte) {
	c.nodes[member].flipInValue(string(flipValue(region, flipKeys/2)))
}

// intact returns the regions that a stopped member's engine can read completely.
func (c *flipCluster) intact(member int) (regions string) {
	in, err := engine.Inspect(nil, filepath.Join(c.nodes[member].cfg.DataDir, "state"))
	if errors.Is(err, mvcc.ErrCorrupt) {
		return ""
	}
	c.noError(err)
	defer func() { c.noError(in.Close()) }()
	stored, _ := in.Positions() // none if they are damaged
	for _, region := range []byte(flipRegions) {
		if d := c.regions[region]; stored[uint64(d.ID)] != nil && in.Export(c.t.Context(), d.Span, io.Discard) == nil {
			regions += string(region)
		}
	}
	return regions
}

// supervise runs members, and restarts them as the braid command does, until stop is called.
func (c *flipCluster) supervise(nodes ...*testNode) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			for ctx.Err() == nil {
				running, err := start(ctx, n.cfg, n.tune)
				if err == nil {
					select {
					case err = <-running.Done():
					case <-ctx.Done():
					}
					if err := running.Stop(within(c.t)); err != nil && !errors.Is(err, mvcc.ErrCorrupt) {
						c.t.Logf("stopping %s: %v", n.cfg.Name, err)
					}
				}
				if ctx.Err() == nil && !errors.Is(err, repair.ErrRestart) {
					c.t.Errorf("%s failed: %v", n.cfg.Name, err)
					return
				}
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	c.t.Cleanup(stop)
	return stop
}

// serves reports whether a member returns all keys of some regions. A wrong response fails the test.
func (c *flipCluster) serves(member int, regions string) (all bool) {
	all = true
	for _, region := range []byte(regions) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
		resp, err := pb.NewKVClient(c.conns[member]).Range(ctx, &pb.RangeRequest{Key: []byte{region}, RangeEnd: []byte{region + 1}})
		if cancel(); err != nil {
			all = false
			continue
		}
		if len(resp.Kvs) != flipKeys {
			c.t.Fatalf("n%d returned %d keys of region %c", member, len(resp.Kvs), region)
		}
		for i, kv := range resp.Kvs {
			if !bytes.Equal(kv.Value, flipValue(region, i)) {
				c.t.Fatalf("n%d returned a wrong value for %s", member, kv.Key)
			}
		}
	}
	return all
}

// healed reads everything through every member, which makes them find their damage. It reports whether that
// succeeded and no repair is in progress.
func (c *flipCluster) healed() (all bool) {
	all = true
	for i, n := range c.nodes {
		served := c.serves(i, flipRegions)
		record, err := repair.ReadRecord(filepath.Join(n.cfg.DataDir, "state"))
		all = all && served && err == nil && record.Damage == "" && len(record.Quarantined) == 0
	}
	return all
}

// checkRecovery recovers from stopped members, accepting the loss of all regions but some, whose keys must return.
func (c *flipCluster) checkRecovery(regions string, nodes ...*testNode) {
	t, o := c.t, recovery.Options{Dir: nodes[0].cfg.DataDir}
	t.Helper()
	for _, n := range nodes[1:] {
		o.From = append(o.From, n.cfg.DataDir)
	}
	for region, d := range c.regions {
		if !strings.Contains(regions, string(region)) {
			o.AcceptLoss = append(o.AcceptLoss, d.ID)
		}
	}
	r := mustDo[*recovery.Recovery](t)(recovery.Prepare(within(t), o))
	c.noError(errors.Join(second(r.Commit(within(t))), r.Close()))
	in := mustDo[*engine.Inspector](t)(engine.Inspect(nil, filepath.Join(o.Dir, "state")))
	defer func() { c.noError(in.Close()) }()
	for _, region := range []byte(regions) {
		for i := range flipKeys {
			if v, _, err := in.Get(flipKey(region, i), mvcc.Latest); err != nil || !bytes.Equal(v.Value, flipValue(region, i)) {
				t.Fatalf("recovery lost %s: %v\n%v", flipKey(region, i), err, &r.Plan)
			}
		}
	}
}

// alarm returns the evidence that a member last gave for the CORRUPT alarm, if that is raised.
func (c *flipCluster) alarm(member int) (evidence string) {
	resp, err := pb.NewMaintenanceClient(c.conns[member]).Alarm(within(c.t), &pb.AlarmRequest{})
	if err != nil || !slices.ContainsFunc(resp.Alarms, func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) {
		return ""
	}
	for _, e := range c.nodes[member].logs.FilterMessage("alarm raised").All() {
		evidence = fmt.Sprint(e.ContextMap()["evidence"])
	}
	return evidence
}

// If an intact copy of a region existed, recovery returns its keys, wherever the repair is interrupted.
func TestBitFlips(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for i := range uint64(*flipSeeds) {
		seed := *flipFirst + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(seed, 0))
			c := newFlipCluster(t, 2+rnd.IntN(2))
			var intact string
			for member, n := range c.nodes {
				for range rnd.IntN(4) {
					pattern := []string{"*.blob", "*.blob", "*.blob", "*.sst"}[rnd.IntN(4)]
					files := mustDo[[]string](t)(filepath.Glob(filepath.Join(n.cfg.DataDir, "state", pattern)))
					file := files[int(rnd.Float64()*float64(len(files)))]
					data := mustDo[[]byte](t)(os.ReadFile(file))
					data[int(rnd.Float64()*float64(len(data)))] ^= 1 << rnd.IntN(8)
					c.noError(os.WriteFile(file, data, 0o600))
				}
				spare := rnd.Int64N(8*flipRegionBytes) - flipRegionBytes
				c.leaveSpare(member, spare)
				own := c.intact(member)
				intact += own
				t.Logf("n%d has %d spare bytes and intact regions %q; replay with -flip-first=%d -flip-seeds=1", member, spare, own, seed)
			}
			stop := c.supervise(c.nodes...)
			healed, interruptAt := false, time.Now().Add(time.Duration(2000+rnd.IntN(6000))*time.Millisecond)
			c.eventually("the repair ends or is interrupted", func() bool {
				healed = c.healed()
				return healed || time.Now().After(interruptAt)
			})
			stop()
			t.Logf("healed: %t", healed)
			if intact != "" {
				c.checkRecovery(intact, c.nodes...)
			}
		})
	}
}

// Each member has another damaged region, and no disk has room for a second engine.
func TestRepairShortOfSpace(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for size, spare := range map[int]int64{3: flipRegionBytes * 3 / 4, 2: flipRegionBytes * 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := newFlipCluster(t, size)
			for member := range c.nodes {
				c.damage(member, flipRegions[member])
				c.leaveSpare(member, spare)
			}
			stop := c.supervise(c.nodes...)
			c.eventually("every member is rebuilt and takes writes", func() bool {
				for _, n := range c.nodes {
					if n.logs.FilterMessageSnippet("deleted the quarantined").Len() == 0 {
						c.healed()
						return false
					}
				}
				return c.healed() && second(pb.NewKVClient(c.conns[0]).Put(within(t), &pb.PutRequest{Key: []byte("e")})) == nil
			})
			stop()
			c.checkRecovery(flipRegions, c.nodes...)
		})
	}
}

// Neither member has room for the region of which it holds the last intact copy.
func TestRepairSaysWhatToFree(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newFlipCluster(t, 2)
	for member := range c.nodes {
		c.damage(member, flipRegions[member])
		c.leaveSpare(member, flipRegionBytes/2)
	}
	c.supervise(c.nodes...)
	c.eventually("an alarm says what to free", func() bool {
		c.healed()
		return strings.Contains(c.alarm(0)+c.alarm(1), "free ")
	})
	for _, n := range c.nodes {
		c.eventually("/health fails", func() bool {
			resp := mustDo[*http.Response](t)(http.Get(n.cfg.ListenClientURLs[0].String() + "/health"))
			body, err := io.ReadAll(resp.Body)
			c.noError(errors.Join(err, resp.Body.Close()))
			return resp.StatusCode == http.StatusServiceUnavailable && bytes.Contains(body, []byte("CORRUPT"))
		})
	}
	http.DefaultClient.CloseIdleConnections()
	c.leaveSpare(1, 2*flipRegionBytes)
	c.leaveSpare(0, 2*flipRegionBytes)
	c.eventually("the repair ends and takes its alarm back", func() bool { return c.healed() && c.alarm(0)+c.alarm(1) == "" })
}

func TestLastSurvivorKeepsIntactReplicas(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newFlipCluster(t, 3)
	n := c.nodes[0]
	c.damage(0, 'b')
	c.leaveSpare(0, flipRegionBytes)
	c.noError(os.WriteFile(filepath.Join(n.cfg.DataDir, "state", "repair.json"), []byte(`{"damage": "found by a read"}`), 0o600))
	stop := c.supervise(n)
	c.eventually("the engine is open", func() bool { return n.logs.FilterMessageSnippet("recovered Raft groups").Len() > 1 })
	stop()
	if got := c.intact(0); got != "acd" {
		t.Errorf("the engine has the intact regions %q, want acd", got)
	}
	c.checkRecovery("acd", n)
}
