package operatorday

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// day is one run. The test's goroutine owns it.
type day struct {
	t          *testing.T
	rng        *rand.Rand
	dir, braid string

	source   *source
	standby  *standby
	standbys int
	backup   *backup
	// wrongPassword says that the copies' user has another password than they know.
	wrongPassword bool
	// batch has the leases of the last step that granted many.
	batch []clientv3.LeaseID
	// risky has revisions that are restored in any case: those after a change of access, or with new leases.
	risky []int64
}

// step is one thing that an operator or a machine does. A fault lasts through the following steps, until a repair.
type step struct {
	name  string
	cards int
	take  func(*day)
}

var steps = []step{
	{"write", 4, (*day).write},
	{"delete a prefix and compact", 2, (*day).deleteAndCompact},
	{"grant many leases", 2, (*day).grantMany},
	{"revoke a lease with many keys", 1, (*day).revokeLarge},
	{"switch authentication", 2, (*day).switchAuth},
	{"change a user", 2, (*day).changeUser},
	{"lock the copies out", 1, (*day).lockOut},
	{"raise an alarm", 1, (*day).alarm},
	{"restart the source", 2, (*day).restartSource},
	{"stop the standby", 2, func(d *day) { d.standby.halt(d.chance(70)) }},
	{"restart the standby", 1, func(d *day) { d.standby.halt(d.chance(70)); d.standby.resume() }},
	{"stop the backup", 1, (*day).stopBackup},
	{"restart the backup", 2, func(d *day) { d.stopBackup(); d.backup.resume() }},
	{"fill the destination", 1, func(d *day) { d.backup.volume.setFull(true) }},
	{"unmount the destination", 1, func(d *day) { d.backup.volume.setMounted(false) }},
	{"abandon a cut-over", 1, func(d *day) { d.repair(); d.standby.abandonCutover(d.rng.IntN(4)) }},
	{"repair", 4, (*day).repair},
}

func TestDay(t *testing.T) {
	t.Run("etcd", func(t *testing.T) { runDay(t, 1, etcdbin.Etcd) })
	t.Run("braid", func(t *testing.T) { runDay(t, 2, etcdbin.Braid, "--region-split-keys=/bulk/2,/keys/5,/leased/1") })
}

func runDay(t *testing.T, stream uint64, sourceBin func() (string, error), args ...string) {
	t.Parallel()
	d := &day{t: t, rng: rand.New(rand.NewPCG(*seed, stream))}
	d.backup = &backup{day: d, volume: newVolume(t), listed: map[int64]bool{}}
	d.braid, d.dir = tc.Braid(t), tc.LogDir(t)
	t.Log("replay with -seed", *seed)
	d.source = startSource(newCluster(t, "source", tc.Value(sourceBin())(t), *members, append(args, "--max-txn-ops=10000")...))
	d.standby = d.startStandby()
	d.repair()

	var deck []step
	for _, s := range steps {
		deck = append(deck, slices.Repeat([]step{s}, s.cards)...)
	}
	for range *decks {
		d.rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		for _, s := range deck {
			t.Logf("%s at revision %d: %s", time.Now().Format("15:04:05.000"), d.source.revision(), s.name)
			s.take(d)
			d.standby.checkSafe()
			tc.Must(t, tc.ErrOf(d.backup.list()))
		}
	}
	d.repair()
	d.standby.promote()
	d.backup.halt(syscall.SIGTERM)
	tc.Must(t, d.standby.Kill())
	tc.Must(t, d.source.Kill())
	d.checkRestores()
}

func (d *day) chance(percent int) bool { return d.rng.IntN(100) < percent }

func (d *day) command(args ...string) *tc.Command { return bounds.Run(d.t, d.braid, args...) }

func (d *day) openLog(name string) *os.File {
	log, err := os.OpenFile(filepath.Join(d.dir, name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	tc.Must(d.t, err)
	return log
}

func (d *day) lockedOut() bool { return d.wrongPassword && d.source.currentAccess().enabled }

// repair ends all faults, and waits until both copies are current. A failed standby is checked, and then replaced.
func (d *day) repair() {
	d.standby.resume()
	d.standby.checkSafe()
	if d.wrongPassword {
		d.source.setPassword("copier", copierPassword)
		d.wrongPassword = false
	}
	d.backup.volume.setFull(false)
	d.backup.volume.setMounted(true)
	d.backup.resume()
	d.source.check()
	if failed := d.standby.awaitCurrent(); failed {
		d.t.Log("replacing the failed standby")
		d.standby.checkSafe()
		d.standby.stopWriter()
		d.standby.halt(true)
		d.standby = d.startStandby()
	}
	d.standby.checkEqual()
	d.backup.awaitCurrent()
}

func (d *day) write() {
	for range 1 + d.rng.IntN(3) {
		changes := keySet{}
		for range 1 + d.rng.IntN(5) {
			key := fmt.Sprint("/keys/", d.rng.IntN(10))
			if _, exists := d.source.keys[key]; exists && d.chance(30) {
				changes[key] = version{}
			} else {
				changes[key] = version{value: fmt.Sprint(d.rng.Uint64())}
			}
		}
		d.source.write(changes)
	}
}

func (d *day) load(prefix string, n, perRevision int, lease func(int) clientv3.LeaseID) {
	for from := 0; from < n; from += perRevision {
		changes := keySet{}
		for i := from; i < min(n, from+perRevision); i++ {
			changes[fmt.Sprint(prefix, i)] = version{value: "value", lease: lease(i)}
		}
		d.source.write(changes)
	}
}

// compactAfter compacts at the head, right after a change. A copy that was current before it must lose nothing.
func (d *day) compactAfter(change func()) {
	standby, backup := d.standby.running && !d.lockedOut(), d.backup.healthy()
	await := func() {
		if standby {
			standby = !d.standby.awaitCurrent()
		}
		if backup {
			d.backup.awaitCurrent()
		}
	}
	await()
	d.standby.mayFail, d.backup.mayLose = !standby, !backup
	change()
	d.source.write(keySet{"/compacted": {value: "value"}})
	d.source.compact()
	await()
}

func (d *day) deleteAndCompact() {
	d.load("/bulk/", *keys, 5000, func(int) clientv3.LeaseID { return 0 })
	d.compactAfter(func() { d.source.deletePrefix("/bulk/") })
}

func (d *day) revokeLarge() {
	id := d.source.grant(1)[0]
	d.load("/bulk/", *keys/3, 5000, func(int) clientv3.LeaseID { return id })
	d.compactAfter(func() { d.source.revoke(id) })
}

// grantMany replaces the last batch. If that ends before the backup has read it, its TTLs cannot be known.
func (d *day) grantMany() {
	d.source.deletePrefix("/leased/")
	d.source.revoke(d.batch...)
	d.batch = d.source.grant(*leases)
	d.load("/leased/", *leases, 128, func(i int) clientv3.LeaseID { return d.batch[i] })
	d.risky = append(d.risky, d.source.revision())
}

// changeAccess also writes a secret that only the new state protects.
func (d *day) changeAccess(change func(*access)) {
	a := d.source.currentAccess()
	change(&a)
	d.source.changeAccess(a)
	d.standby.sawAccess = false
	d.source.write(keySet{secretKey: {value: fmt.Sprint(d.rng.Uint64())}})
	d.risky = append(d.risky, d.source.revision())
	d.write()
}

func (d *day) switchAuth() { d.changeAccess(func(a *access) { a.enabled = !a.enabled }) }

func (d *day) changeUser() {
	d.changeAccess(func(a *access) {
		switch {
		case d.chance(50):
			a.mayRead = !a.mayRead
		case a.password == "first":
			a.password = "second"
		default:
			a.password = "first"
		}
	})
}

// lockOut leaves the copies with a wrong password, which they notice only once authentication is enabled.
func (d *day) lockOut() {
	d.source.setPassword("copier", "rotated")
	if d.wrongPassword = true; d.source.currentAccess().enabled {
		d.changeUser()
	} else {
		d.switchAuth()
	}
}

// alarm lasts through a full backup, if one can be taken.
func (d *day) alarm() {
	d.write()
	kind := pb.AlarmType_NOSPACE
	if d.chance(50) {
		kind = pb.AlarmType_CORRUPT
	}
	d.source.alarm(pb.AlarmRequest_ACTIVATE, kind)
	if d.backup.healthy() {
		d.backup.awaitFull()
	}
	d.risky = append(d.risky, d.source.revision())
	d.source.alarm(pb.AlarmRequest_DEACTIVATE, kind)
}

func (d *day) restartSource() {
	nodes := d.source.Nodes
	if i := d.rng.IntN(len(nodes)); d.chance(50) {
		nodes = nodes[i : i+1]
	}
	d.write()
	d.source.stop(d.chance(70), nodes...)
	d.source.StartNodes(nodes...)
	d.source.reconnect()
}

func (d *day) stopBackup() {
	if d.chance(70) {
		d.backup.halt(syscall.SIGKILL)
	} else {
		d.backup.halt(syscall.SIGINT)
	}
}
