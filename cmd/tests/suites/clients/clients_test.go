// Package clients runs real clients through the events in which Braid differs from etcd. See README.md.
package clients

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

var only = flag.String("clients", "", "run only these clients, separated by commas; -short selects clientv3")

var bounds = tc.Bounds{Timeout: time.Minute, Interval: 50 * time.Millisecond, IntervalMax: 500 * time.Millisecond}

// Each client has two watches and a lease, and writes on request.
const (
	firstKey, secondKey = "a", "z"
	writePrefix         = "w/"
	lease               = "lease"
	leaseSeconds        = 20
	password            = "pw"
)

// messagesMax is how many messages a second make a busy loop. Clients that back off send about ten requests.
const messagesMax = 100

type client struct {
	name  string
	start func(*probe)
}

var clients = []client{
	{"clientv3", startClientv3},
	{"etcdctl-3.4", startOldEtcdctl},
	{"python-etcd3", startPython},
	{"npm-etcd3", startNPM},
	{"grpc-proxy", startBehindProxy},
	{"json", startJSON},
	{"websocket", startWebSocket},
}

func selectedClients(t *testing.T) (selected []client) {
	if *only == "" && testing.Short() {
		return clients[:1]
	}
	if *only == "" {
		return clients
	}
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.IndexFunc(clients, func(c client) bool { return c.name == name })
		if i < 0 {
			t.Fatalf("there is no client %q", name)
		}
		selected = append(selected, clients[i])
	}
	return selected
}

// scene is a cluster with one probe of each client.
type scene struct {
	*tc.Cluster
	probes []*probe
	// values are those that a watch of a key may get, in order.
	values map[string][]string
	// denied has the keys whose later values no watch may get.
	denied map[string]bool
	// endEvent stops an event that lasts.
	endEvent func()
}

func TestClients(t *testing.T) {
	for _, e := range events {
		t.Run(e.name, func(t *testing.T) {
			t.Parallel()
			s := startScene(t, e)
			e.happen(s)
			s.putBoth()
			for _, p := range s.probes {
				p.renewalsBefore = len(p.reports(renewed, lease))
				p.write()
			}
			for _, p := range s.probes {
				t.Run(p.name, func(t *testing.T) {
					s.await(t, p, map[string]outcome{firstKey: e.first, secondKey: e.second, lease: e.lease})
					s.checkWrite(t, p, e.write)
				})
			}
			s.checkNoBusyLoop()
			s.endEvent()
			s.checkStored()
		})
	}
}

func startScene(t *testing.T, e event) *scene {
	c := tc.New(t, bounds, tc.Braid(t), max(e.members, 1), "--region-split-keys=m").StartAll()
	s := &scene{Cluster: c, values: map[string][]string{}, denied: map[string]bool{}, endEvent: func() {}}
	start := tc.Value(c.KV().Get(bounds.Context(t), firstKey))(t).Header.Revision + 1
	selected := selectedClients(t)
	for _, cl := range selected {
		s.probes = append(s.probes, newProbe(c, cl.name, start))
	}
	if e.logIn {
		s.addUsers()
	}
	for i, p := range s.probes {
		p.lease = tc.Value(c.KV().Grant(bounds.Context(t), leaseSeconds))(t).ID
		selected[i].start(p)
	}
	s.putBoth()
	for _, p := range s.probes {
		s.await(t, p, map[string]outcome{firstKey: goesOn, secondKey: goesOn, lease: goesOn})
	}
	return s
}

// addUsers gives each probe a user of its name, with one role for each key.
func (s *scene) addUsers() {
	ctx, root := bounds.Context(s.T), s.KV()
	roles := []string{firstKey, secondKey, writePrefix}
	for _, role := range roles {
		tc.Value(root.RoleAdd(ctx, role))(s.T)
		s.grant(role, clientv3.GetPrefixRangeEnd(role))
	}
	for _, p := range s.probes {
		p.user = p.name
		tc.Value(root.UserAdd(ctx, p.user, password))(s.T)
		for _, role := range roles {
			tc.Value(root.UserGrantRole(ctx, p.user, role))(s.T)
		}
	}
	s.enableAuth()
}

func (s *scene) enableAuth() {
	s.EnableAuth(password)
	s.LogIn("root", password)
}

// grant gives the role of a key the range from that key to end.
func (s *scene) grant(key, end string) {
	tc.Value(s.KV().RoleGrantPermission(bounds.Context(s.T), key, key, end, clientv3.PermissionType(clientv3.PermReadWrite)))(s.T)
}

func (s *scene) revoke(key string) {
	tc.Value(s.KV().RoleRevokePermission(bounds.Context(s.T), key, key, clientv3.GetPrefixRangeEnd(key)))(s.T)
}

// intact returns a client of the last member, which no event takes away.
func (s *scene) intact() *clientv3.Client { return s.Client(s.Nodes[len(s.Nodes)-1]) }

func (s *scene) putBoth() {
	for _, key := range []string{firstKey, secondKey} {
		value := fmt.Sprint(key, len(s.values[key]))
		tc.Value(s.intact().Put(bounds.Context(s.T), key, value))(s.T)
		if !s.denied[key] {
			s.values[key] = append(s.values[key], value)
		}
	}
}

// outcome is what must become of a watch or a lease.
type outcome int

const (
	goesOn       outcome = iota // with every event, and without any error
	resumes                     // with every event, perhaps after errors
	ends                        // with an error that the client takes as final
	resumesOrErr                // resumes, or the client hears of any error
)

// await waits until a probe's watches and its lease have their outcomes.
func (s *scene) await(t *testing.T, p *probe, outcomes map[string]outcome) {
	t.Helper()
	bounds.Eventually(t, p.name, func(context.Context) error {
		for subject, want := range outcomes {
			if !s.hasOutcome(t, p, subject, want) {
				return fmt.Errorf("%q has not got its outcome; the reports are %v", subject, p.all())
			}
		}
		return nil
	})
}

// hasOutcome fails the test if a subject can no longer get its outcome.
func (s *scene) hasOutcome(t *testing.T, p *probe, subject string, want outcome) bool {
	t.Helper()
	if subject == lease && p.withoutLease {
		return true
	}
	failed, interrupted := len(p.reports(ended, subject)) > 0, len(p.reports(retrying, subject)) > 0
	got, all := p.reports(delivered, subject), s.values[subject]
	switch {
	case len(p.reports(broken, "")) > 0:
		t.Fatalf("%s is broken: %v", p.name, p.all())
	case len(got) > len(all) || !slices.Equal(got, all[:len(got)]):
		t.Fatalf("%s got the values %q, want %q", p.name, got, all)
	case want == goesOn && interrupted, (want == goesOn || want == resumes) && failed:
		t.Fatalf("%s was not meant to lose %q: %v", p.name, subject, p.all())
	}
	complete := len(got) == len(all) && !s.denied[subject]
	if subject == lease {
		complete = len(p.reports(renewed, lease)) > p.renewalsBefore
	}
	switch want {
	case ends:
		return failed
	case resumesOrErr:
		return complete || failed || interrupted
	}
	return complete
}

func (s *scene) checkWrite(t *testing.T, p *probe, want writeOutcome) {
	t.Helper()
	bounds.Eventually(t, "the write", func(context.Context) error {
		if len(p.reports(written, ""))+len(p.reports(refused, "")) == 0 {
			return fmt.Errorf("it has no result: %v", p.all())
		}
		return nil
	})
	if heard := p.errors(); heard != "" {
		t.Log(heard)
	}
	switch refusals := p.reports(refused, ""); {
	case want == succeeds && len(refusals) > 0:
		t.Errorf("the write failed: %s", refusals)
	case want == isDenied && len(refusals) == 0:
		t.Error("a client without permission has written")
	}
}

func (s *scene) checkStored() {
	for _, p := range s.probes {
		if len(p.reports(written, "")) > 0 && tc.Value(s.intact().Get(bounds.Context(s.T), p.writeKey()))(s.T).Count != 1 {
			s.T.Errorf("the acknowledged write of %s is lost", p.name)
		}
	}
}

func (s *scene) checkNoBusyLoop() {
	for _, p := range s.probes {
		p.messages.Store(0)
	}
	began := time.Now()
	time.Sleep(2 * time.Second)
	for _, p := range s.probes {
		if rate := float64(p.messages.Load()) / time.Since(began).Seconds(); rate > messagesMax {
			s.T.Errorf("%s sends %.0f messages a second", p.name, rate)
		}
		if crashes := p.reports(broken, ""); len(crashes) > 0 {
			s.T.Errorf("%s is broken: %s", p.name, crashes)
		}
	}
}
