package node

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/raftstore/wal/walmem"
)

func (n *testNode) findings() (codes []string) {
	survey, err := doctorpb.NewDoctorClient(n.conn).Examine(within(n.t), &doctorpb.ExamineRequest{})
	n.noError(err)
	for _, f := range doctor.Diagnose(survey).Findings {
		codes = append(codes, f.Code)
	}
	return codes
}

// Splits, deletions and a rolling restart come close to the causes of several alarms.
func TestRoutineWorkRaisesNoAlarm(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"), func(c *config.Config) { c.AutoCompactionMode, c.AutoCompactionRetention = "periodic", "999" })
	c.hastenHealth()
	c.start(c.nodes...)
	first := c.nodes[0]
	for _, key := range []string{"a", "f", "g", "z"} {
		first.putApplied(key, "v")
	}
	first.splitNow("f")
	c.noError(second(first.kv.DeleteRange(within(t), &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("g")})))
	for _, n := range c.nodes {
		c.stop(n)
		if problems := n.verifyStopped(); len(problems) > 0 {
			t.Errorf("verification of %s: %v", n.cfg.Name, problems)
		}
		c.start(n)
		n.awaitProbe("/readyz", http.StatusOK, "")
	}

	// The regions stay idle, so no write shows the restarted members that their leaders can commit.
	time.Sleep(4 * c.tune.health.Stalled)
	for _, n := range c.nodes {
		if page := n.probePage("/health"); strings.Contains(page.Body.String(), "no commit") {
			t.Errorf("/health of %s: %s", n.cfg.Name, page.Body)
		}
		for _, message := range []string{"stored key count", "does not match", "--admit-member", "inodes", "data was deleted", "at its quota"} {
			if n.countLogs(message) > 0 {
				t.Errorf("%s logged %q", n.cfg.Name, message)
			}
		}
	}
	for _, code := range first.findings() {
		if slices.Contains([]string{"large-packets-lost", "certificate-expiry", "compaction-retention", "data-deleted", "disk-nearly-full"}, code) {
			t.Errorf("the doctor reports %s", code)
		}
	}
}

// A member with a stalled disk also accepts connections and then falls silent.
func TestStalledDiskIsNotBlamedOnTheMTU(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	var gate stallGate
	stalled, other := c.nodes[0], c.nodes[1]
	stalled.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
	fs := walmem.New()
	fs.Inject(func(op walmem.Op) error { return gate.pass(op.Kind == "write") })
	stalled.tune.logFS = fs
	c.start(c.nodes...)
	gate.Lock()
	defer gate.Unlock()
	c.eventually("the member counts as down", func() bool { return other.acknowledgesPut() && !other.n.net.Alive(stalled.n.self) })
	// A silent link is replaced after twice downAfter, and two in a row count.
	for end := time.Now().Add(7 * downAfter(other.cfg)); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if other.n.net.LosesLargePackets(stalled.n.self) || stalled.n.net.LosesLargePackets(other.n.self) {
			t.Fatal("large packets are blamed")
		}
	}
}

// The second call adopts the key, which takes the largest request.
func TestLongElectionNameIsAccepted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.nodes...)
	n := c.nodes[0]
	c.noError(second(pb.NewLeaseClient(n.conn).LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: 1, TTL: 600})))
	request := &v3electionpb.CampaignRequest{Name: []byte(strings.Repeat("n", 220_000)), Lease: 1}
	for range 2 {
		c.noError(second(v3electionpb.NewElectionClient(n.conn).Campaign(within(t), request)))
	}
}
