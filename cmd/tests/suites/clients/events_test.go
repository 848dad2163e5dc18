package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	tc "braid/cmd/tests/testcluster"
)

// event is something that happens to a cluster, with its effect on every client. By default it has none.
type event struct {
	name    string
	members int // 1 by default
	logIn   bool
	happen  func(*scene)

	first, second, lease outcome
	write                writeOutcome
}

// writeOutcome is what must become of the write that follows an event.
type writeOutcome int

const (
	succeeds writeOutcome = iota
	mayFail
	isDenied
)

var events = []event{
	{name: "returned permission", logIn: true, happen: widenRole},
	{name: "lost permission", logIn: true, happen: revokeFirstKey, first: ends, second: resumes},
	{name: "deleted user", logIn: true, happen: deleteUsers, first: ends, second: ends, lease: resumesOrErr, write: isDenied},
	{name: "auth enable", happen: enableAuth, first: ends, second: ends, lease: resumesOrErr, write: isDenied},
	{name: "restore", happen: restore, first: ends, second: ends, lease: ends, write: mayFail},
	{name: "overload", happen: overload, write: mayFail},
	{name: "lost data", members: 3, happen: deleteData, first: resumesOrErr, second: resumesOrErr, lease: resumesOrErr, write: mayFail},
}

// widenRole changes a role as Terraform does, with writes in between.
func widenRole(s *scene) {
	s.revoke(firstKey)
	s.putBoth()
	s.grant(firstKey, "c")
}

func revokeFirstKey(s *scene) {
	s.revoke(firstKey)
	s.denied[firstKey] = true
	s.putBoth()
	// The last value of the other key then needs a resumed watch.
	for _, p := range s.probes {
		s.await(s.T, p, map[string]outcome{firstKey: ends})
	}
}

func (s *scene) denyBoth() { s.denied[firstKey], s.denied[secondKey] = true, true }

func deleteUsers(s *scene) {
	for _, p := range s.probes {
		tc.Value(s.KV().UserDelete(bounds.Context(s.T), p.user))(s.T)
	}
	s.denyBoth()
}

func enableAuth(s *scene) {
	s.enableAuth()
	s.denyBoth()
}

// restore takes the cluster back behind values that the clients have seen.
func restore(s *scene) {
	backup, n := filepath.Join(s.T.TempDir(), "backup"), s.Nodes[0]
	s.Braid("backup", backup).Succeeds()
	s.putBoth()
	for _, p := range s.probes {
		s.await(s.T, p, map[string]outcome{firstKey: goesOn, secondKey: goesOn})
	}
	s.Wipe(n)
	bounds.Run(s.T, s.Bin, "restore", backup, "--data-dir", n.DataDir()).Succeeds()
	s.StartNodes(n)
	s.denyBoth()
}

// overload floods the prefix of the clients' writes beyond its rate, and returns once requests are being refused.
func overload(s *scene) {
	const writers = 100
	s.Admin("limit", "set", writePrefix, "--rate", "5")
	ctx, cancel := context.WithCancel(bounds.Context(s.T))
	var flood sync.WaitGroup
	s.endEvent = func() {
		cancel()
		flood.Wait()
	}
	var refusals atomic.Int64
	client := s.Dial(s.Nodes...)
	for range writers {
		flood.Go(func() {
			for ctx.Err() == nil {
				_, err := client.Put(ctx, writePrefix+"flood", "")
				if errors.Is(err, rpctypes.ErrTooManyRequests) {
					refusals.Add(1)
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	bounds.Eventually(s.T, "the flood", func(context.Context) error {
		if refusals.Load() == 0 {
			return errors.New("no write was refused")
		}
		return nil
	})
}

// deleteData makes the clients' member turn them away. Those that can have several endpoints get a second one.
func deleteData(s *scene) {
	for _, p := range s.probes {
		p.openSpare()
	}
	n := s.Nodes[0]
	conn := tc.Conn(s.T, n.Endpoint())
	tc.Must(s.T, os.RemoveAll(n.DataDir()))
	bounds.Eventually(s.T, "the member's refusal", func(ctx context.Context) error {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(firstKey), Serializable: true})
		if !strings.Contains(fmt.Sprint(err), "lost its data") {
			return fmt.Errorf("a read returned %v", err)
		}
		return nil
	})
}
