package generations

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: time.Minute, Interval: 50 * time.Millisecond, Attempt: 10 * time.Second}

// The values of historyKey tell the histories apart.
const (
	historyKey = "history"
	absent     = ""
	backedUp   = "backed up"
	latest     = "latest"
)

type directory int

const (
	current directory = iota
	old               // from before the member's last start
	copied            // member 1's
	empty
	restored
	restoredAlone  // as a cluster of one, which has another id
	restoredRaised // with other flags
	recovered
	forced // by --force-new-cluster
)

// scene is a stopped cluster of three with a backup, and one more machine. Nodes are numbered from 1.
type scene struct {
	*tc.Cluster
	machines map[int]*machine
}

type machine struct {
	*proc.Node
	name     *peerName
	listen   string
	holds    directory
	logStart int // where the log of the current run begins
}

func newScene(t *testing.T, dirs [3]directory, args ...string) *scene {
	s := &scene{Cluster: tc.New(t, bounds, tc.Braid(t), 3, args...), machines: map[int]*machine{}}
	for i, n := range append(slices.Clone(s.Nodes), s.NewNode()) {
		m := &machine{Node: n, listen: tc.FreeAddr(t)}
		m.name = newPeerName(t, n.Peer, m.listen)
		n.Args = append(n.Args, "--listen-peer-urls=http://"+m.listen)
		s.machines[i+1] = m
	}
	s.StartAll()
	write(backedUp, 1, 2, 3)(s)
	s.Admin("backup", s.backup())
	if slices.Contains(dirs[:], old) {
		s.StopNodes(s.Nodes...)
		for _, n := range s.Nodes {
			s.copy(n.DataDir(), n.DataDir()+".old")
		}
		s.StartAll()
	}
	write(latest, 1, 2, 3)(s)
	s.awaitRunsRecorded()
	s.KillNodes(s.Nodes...)
	for i, dir := range dirs {
		s.prepare(s.machines[i+1], dir)
	}
	return s
}

func (s *scene) run(steps []step) {
	for i, step := range steps {
		s.T.Logf("step %d", i+1)
		step(s)
	}
	s.checkAdvice()
}

func (s *scene) backup() string { return filepath.Join(s.Dir, "backup") }

// awaitRunsRecorded waits until every member could recognize an older directory of the others.
func (s *scene) awaitRunsRecorded() {
	type identity struct {
		Starts  int
		Started map[string]struct{ Start int }
	}
	for _, n := range s.Nodes {
		bounds.Eventually(s.T, "recording the runs on "+n.Name, func(context.Context) error {
			id := tc.Parse[identity](s.T, string(tc.Value(os.ReadFile(filepath.Join(n.DataDir(), "identity.json")))(s.T)))
			recorded := 0
			for _, run := range id.Started {
				if run.Start == id.Starts {
					recorded++
				}
			}
			if recorded != len(s.Nodes)-1 {
				return fmt.Errorf("it has %+v", id)
			}
			return nil
		})
	}
}

func (s *scene) copy(from, to string) {
	tc.Must(s.T, os.MkdirAll(filepath.Dir(to), 0o700))
	bounds.Run(s.T, "cp", "-a", "--sparse=always", from, to).Text()
}

func (s *scene) prepare(m *machine, dir directory) {
	m.holds = dir
	if dir != current && dir != recovered && dir != forced {
		s.Wipe(m.Node)
	}
	offline := func(args ...string) { bounds.Run(s.T, s.Bin, append(args, "--data-dir="+m.DataDir())...).Text() }
	switch dir {
	case old:
		tc.Must(s.T, os.Rename(m.DataDir()+".old", m.DataDir()))
	case copied:
		s.copy(s.machines[1].DataDir(), m.DataDir())
	case restored:
		offline("restore", s.backup())
	case restoredAlone:
		offline("restore", s.backup(), "--name="+m.Name, "--initial-cluster="+m.Name+"="+m.PeerURL())
	case restoredRaised:
		offline("restore", s.backup(), "--bump-revision=1000", "--mark-compacted")
	case recovered:
		offline("recover", "--yes")
	case forced:
		m.Args = append(m.Args, "--force-new-cluster")
	}
}

// wholeLog returns the output of all of a node's runs.
func (s *scene) wholeLog(m *machine) string {
	log, err := os.ReadFile(m.LogPath())
	if !os.IsNotExist(err) {
		tc.Must(s.T, err)
	}
	return string(log)
}

func (s *scene) logged(m *machine, pattern string) bool {
	return regexp.MustCompile(pattern).MatchString(s.wholeLog(m)[m.logStart:])
}

// checkDataKept reads the directory of a node that has stopped.
func (s *scene) checkDataKept(m *machine) {
	switch m.holds {
	case empty:
	case restored, restoredAlone, restoredRaised:
		bounds.Run(s.T, s.Bin, "debug", "verify", "-o=json", "--data-dir="+m.DataDir()).Succeeds(`"files": *[1-9]`)
	default:
		bounds.Run(s.T, s.Bin, "recover", "--dry-run", "-o=json", "--data-dir="+m.DataDir()).Succeeds(`"keys": *[1-9]`)
	}
}

var deletionAdvice = regexp.MustCompile(`.*((empty|delete|remove|wipe) (its|the|this|that) (data )?directory|(may|must) be removed).*`)

func (s *scene) checkAdvice() {
	for _, m := range s.machines {
		if line := deletionAdvice.FindString(s.wholeLog(m)); line != "" {
			s.T.Errorf("%s advises deleting data: %s", m.Name, line)
		}
	}
}
