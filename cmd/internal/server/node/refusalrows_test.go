package node

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/server/listeners"
	"braid/gateway"
)

// refusalRow is one refusal of docs/operations/limits.md.
type refusalRow struct {
	// subject is the manual's name for the limit.
	subject string
	// tune and limits, if set, bring the limit within reach.
	tune   func(*refusalFixture)
	limits func(*refusalFixture, *gateway.Config)
	// provoke returns once the node has refused something. The cause lasts until relieve.
	provoke func(*refusalFixture)
	// queues is set if the application's own calls wait before they are refused.
	queues bool
	// exception quotes the manual where a failed call can leave a lock's key behind, until its session is closed.
	exception string
}

// unprovokedLimits refuse only an operator's command, and are on no path of an application's request.
var unprovokedLimits = []string{"Unfinished moves and merges", "All users and roles, with their permissions"}

const textTooMany = "too many requests"

func fewRequests(_ *refusalFixture, cfg *gateway.Config) { cfg.MaxInFlight = 16 }

func littleMemory(_ *refusalFixture, cfg *gateway.Config) {
	cfg.Memory = gateway.MemoryLimits{ResponseMax: 4 << 20, Responses: 1 << 20, Events: 4 << 20, Uploads: 2 << 20}
}

var refusalRows = map[string]refusalRow{
	"large write": {subject: "A write, including its keys and values", provoke: func(f *refusalFixture) {
		f.expectRefusal("request is too large", second(f.client.Put(f.cause, appBulk, strings.Repeat("v", 1600<<10))))
	}},
	"large request": {subject: "Any request", provoke: func(f *refusalFixture) {
		f.expectRefusal("received message larger than max", second(f.client.Put(f.cause, appBulk, strings.Repeat("v", 3<<20))))
	}},
	"long transaction": {subject: "Operations in a transaction", provoke: func(f *refusalFixture) {
		ops := slices.Repeat([]clientv3.Op{clientv3.OpGet(appBulk)}, 129)
		f.expectRefusal("too many operations", second(f.client.Txn(f.cause).Then(ops...).Commit()))
	}},
	"long name": {subject: "The name of a user or role", provoke: func(f *refusalFixture) {
		f.expectRefusal("a user or role name may have at most 32768", second(f.root.RoleAdd(f.cause, strings.Repeat("r", 33<<10))))
	}},
	"tombstones": {subject: "Keys that one request deletes", provoke: func(f *refusalFixture) {
		f.fill(appBulk+strings.Repeat("k", 20<<10), 100, 1) // twice what the disk's reserve holds
		f.fillDisk()
		f.expectRefusal("too little disk space for the tombstones", second(f.client.Delete(f.cause, appBulk, clientv3.WithPrefix())))
	}},
	"large response": {subject: "A response", limits: littleMemory, provoke: func(f *refusalFixture) {
		f.fill(appBulk, 20, 256<<10)
		f.expectRefusal("response exceeds the memory budget", second(f.client.Get(f.cause, appBulk, clientv3.WithPrefix())))
	}},
	"large revision": {subject: "A response", limits: littleMemory, provoke: func(f *refusalFixture) {
		f.fill(appBulk, 20, 256<<10)
		watch := f.client.Watch(f.cause, appBulk, clientv3.WithPrefix(), clientv3.WithPrevKV()) // on the application's stream
		f.noError(second(f.client.Delete(f.cause, appBulk, clientv3.WithPrefix())))
		resp := awaitValue(f.t, "the cancellation", watch)
		f.expectRefusal(rpctypes.ErrCompacted.Error(), resp.Err())
	}},
	"full disk": {subject: "Data on a node", provoke: func(f *refusalFixture) {
		f.fillDisk()
		f.expectRefusal("database space exceeded", second(f.client.Put(f.cause, appBulk, "")))
	}},

	"rate": {subject: "Waiting", queues: true, provoke: func(f *refusalFixture) {
		f.noError(second(f.root.Put(f.cause, gateway.LimitsPrefix+appPrefix, `{"rate":5}`)))
		f.undo = append(f.undo, func() { f.noError(second(f.root.Delete(within(f.t), gateway.LimitsPrefix+appPrefix))) })
		// A tenant's directories share its rate, so only a flood of writes in their own delays the locks.
		for range 50 {
			f.repeat(f.deleting(appElection+"/none"), nil)
		}
		f.flood(50, textTooMany, f.deleting(appMutex+"/none"))
	}},
	"timeout": {subject: "Waiting", exception: "has an unknown outcome", provoke: func(f *refusalFixture) {
		f.stall(&f.wal)
		f.flood(1, "request timed out", f.putting(appBulk, 1))
	}},
	"cleanup queue": {subject: "Cleanup requests", limits: fewRequests, exception: "the queue of cleanup requests is full", provoke: func(f *refusalFixture) {
		f.flood(100, textTooMany, func(ctx context.Context) error { return second(f.neighbour.Delete(ctx, appHeld)) })
	}},
	"write queue": {subject: "Writes", provoke: func(f *refusalFixture) {
		f.flood(600, textTooMany, f.putting(appHeld, 16<<10))
	}},
	"requests in flight": {subject: "Requests in flight", limits: fewRequests, provoke: func(f *refusalFixture) {
		f.flood(32, textTooMany, f.listing(appHeld))
	}},
	"many large requests": {subject: "Large messages", limits: littleMemory, provoke: func(f *refusalFixture) {
		f.flood(60, textTooMany, f.putting(appHeld, 128<<10))
	}},
	"many large responses": {subject: "Large messages", limits: littleMemory, provoke: func(f *refusalFixture) {
		f.fill(appHeld, 2, 256<<10)
		f.flood(16, "too many large responses", f.listing(appHeld))
	}},
	"range streams": {
		subject: "Open `RangeStream`s",
		limits:  func(_ *refusalFixture, cfg *gateway.Config) { cfg.MaxInFlight = 128 },
		provoke: func(f *refusalFixture) {
			f.flood(110, "too many large responses", func(ctx context.Context) error {
				return firstReceived(pb.NewKVClient(f.neighbour.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte(appHeld)}))
			})
		},
	},
	"logins": {
		subject: "Waiting logins",
		tune:    func(f *refusalFixture) { f.cfg.BcryptCost = uint(bcrypt.DefaultCost) },
		provoke: func(f *refusalFixture) {
			f.flood(4300, textTooMany, func(ctx context.Context) error {
				_, err := f.neighbour.Authenticate(ctx, "app", "outdated")
				if err == rpctypes.ErrAuthFailed {
					return nil
				}
				return err
			})
			f.disconnected(func() {})
		},
	},
	"connections": {
		subject: "Client connections",
		tune: func(f *refusalFixture) {
			limits, err := listeners.NewLimits(112, 0, zap.NewNop()) // eight for clients
			f.noError(err)
			f.tune.connections = &limits
		},
		provoke: func(f *refusalFixture) {
			open := func() float64 { return f.scrapeValue(`braid_connections_open{listener="client"}`) }
			others := open() - 1
			f.disconnected(func() {
				f.eventually("the connection is closed", func() bool { return open() <= others })
				for range int(f.scrapeValue(`braid_connections_limit{listener="client"}`) - others) {
					conn, err := net.Dial("tcp", f.address())
					f.noError(err)
					f.undo = append(f.undo, func() { f.noError(conn.Close()) })
				}
			})
			f.awaitPositive(`braid_connections_refused_total{listener="client"}`)
		},
	},
	"watchers": {
		subject: "Watchers",
		tune:    func(f *refusalFixture) { f.tune.watchersMax = 16 },
		provoke: func(f *refusalFixture) {
			f.disconnected(func() {
				f.eventually("the watchers are gone", func() bool { return f.scrapeValue(watchersSeries) == 0 })
				for range f.tune.watchersMax {
					f.neighbour.Watch(f.cause, appBulk)
				}
			})
			f.awaitPositive(`grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}`)
		},
	},
	"watch queue": {subject: "Queue of a watch stream", provoke: (*refusalFixture).fallBehind},
	// The requests wait for the watcher that is behind. Nothing shows which of them are dropped.
	"progress requests": {subject: "Waiting progress requests of a watch stream", provoke: func(f *refusalFixture) {
		f.fallBehind()
		for range 2 * 128 {
			f.noError(f.client.RequestProgress(f.cause))
		}
	}},
	"snapshots": {
		subject: "Snapshots being made",
		limits: func(f *refusalFixture, cfg *gateway.Config) {
			cfg.RequestTimeout = 4 * time.Second // a snapshot waits twice as long
			cfg.SnapshotSpace = func() (uint64, error) {
				<-f.cause.Done()
				return 0, f.cause.Err()
			}
		},
		provoke: func(f *refusalFixture) {
			f.flood(3, "snapshots already", func(ctx context.Context) error {
				return firstReceived(pb.NewMaintenanceClient(f.root.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{}))
			})
		},
	},
	"backups": {subject: "Backups being read", provoke: func(f *refusalFixture) {
		f.fill(appBulk, 16, 1<<20)
		f.flood(3, "already serving", func(ctx context.Context) error {
			return firstReceived(backuppb.NewBackupClient(f.root.ActiveConnection()).Export(ctx, &backuppb.ExportRequest{}))
		})
	}},
	"slow client": {subject: "Slow clients", limits: littleMemory, exception: "has an unknown outcome", provoke: func(f *refusalFixture) {
		f.fill(appBulk, 4, 256<<10)
		f.stall(&f.link.reads)
		for range 3 {
			f.repeat(func(ctx context.Context) error { return second(f.client.Get(ctx, appBulk, clientv3.WithPrefix())) }, nil)
		}
		// If the neighbour came first, the application could be refused, and would hold no memory.
		f.awaitPositive(`braid_memory_pool_used_bytes{pool="responses"}`)
		f.repeat(f.listing(appBulk), nil)
		f.awaitPositive("braid_memory_stalled_clients_closed_total")
	}},
}

const watchersSeries = "etcd_debugging_mvcc_watcher_total"

func (f *refusalFixture) putting(key string, valueBytes int) func(context.Context) error {
	value := strings.Repeat("v", valueBytes)
	return func(ctx context.Context) error { return second(f.neighbour.Put(ctx, key, value)) }
}

func (f *refusalFixture) listing(prefix string) func(context.Context) error {
	return func(ctx context.Context) error { return second(f.neighbour.Get(ctx, prefix, clientv3.WithPrefix())) }
}

func (f *refusalFixture) deleting(prefix string) func(context.Context) error {
	return func(ctx context.Context) error { return second(f.neighbour.Delete(ctx, prefix, clientv3.WithPrefix())) }
}

// fallBehind overflows the queue of the application's watch stream.
func (f *refusalFixture) fallBehind() {
	f.stall(&f.link.reads)
	f.eventually("the watcher is behind", func() bool {
		f.fill(appWatched, 50, 16<<10)
		return f.scrapeValue("etcd_debugging_mvcc_slow_watcher_total") > 0
	})
}

func (f *refusalFixture) awaitPositive(series string) {
	f.eventually(fmt.Sprint(series, " is positive"), func() bool {
		time.Sleep(refusalPause) // a scrape is expensive
		return f.scrapeValue(series) > 0
	})
}

// firstReceived returns the error of a stream's first response, and leaves the rest unread.
func firstReceived[M any](stream interface{ Recv() (M, error) }, err error) error {
	if err != nil {
		return err
	}
	return second(stream.Recv())
}
