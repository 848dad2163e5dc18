package process

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// slowMachine are the warnings that say that the machine is slow, which they may on a busy one.
var slowMachine = []string{"request stats", "this member is a last choice for leadership"}

type logLine struct {
	Level, Msg string
	Store      string `json:"store"`
	StoreName  string `json:"store-name"`
	text       string
}

// logReader returns each line of some logs once.
type logReader struct {
	t    *testing.T
	dir  string
	read map[string]int
}

func (r *logReader) next() (lines []logLine) {
	paths := tc.Value(filepath.Glob(filepath.Join(r.dir, "*.log")))(r.t)
	for _, path := range append(paths, tc.Value(filepath.Glob(filepath.Join(r.dir, "n?", "n?.log")))(r.t)...) {
		for text := range strings.Lines(string(tc.Value(os.ReadFile(path))(r.t)[r.read[path]:])) {
			if !strings.HasSuffix(text, "\n") {
				break
			}
			r.read[path] += len(text)
			line := logLine{text: filepath.Base(path) + ": " + text}
			if json.Unmarshal([]byte(text), &line) == nil {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// expectQuiet fails unless the new lines have the message want, and no warning.
func (r *logReader) expectQuiet(when, want string) []logLine {
	r.t.Helper()
	lines := r.next()
	for _, line := range lines {
		if line.Level != "info" && !slices.Contains(slowMachine, line.Msg) {
			r.t.Errorf("%s: %s", when, line.text)
		}
	}
	if !slices.ContainsFunc(lines, func(l logLine) bool { return l.Msg == want }) {
		r.t.Errorf("%s: no node logged %q", when, want)
	}
	return lines
}

func TestPlannedChangesLogNoWarning(t *testing.T) {
	tc.SkipIfShort(t)
	if !isBraid(t) {
		t.Skip("etcd warns")
	}
	c := tc.New(t, bounds, tc.Braid(t), 3, regionArgs[0])
	c.StartProduction()
	kv := c.Dial(c.Nodes...)
	c.NewLoad().Repeat(50*time.Millisecond, time.Second, func(ctx context.Context) error { return tc.ErrOf(kv.Put(ctx, "c", "v")) })
	logs := &logReader{t, c.Dir, map[string]int{}}
	logs.next()

	for _, joiners := range [][]*proc.Node{{c.NewNode()}, {c.NewNode(), c.NewNode()}} {
		for _, n := range joiners {
			n.Args = append(n.Args, "--join="+c.Nodes[0].ClientURL(), "--join-user=root:root-password")
		}
		c.StartNodes(joiners...)
		c.Nodes = append(c.Nodes, joiners...)
	}
	bounds.Eventually(t, "five voters in every region", func(context.Context) error {
		if regions := c.Regions(); slices.ContainsFunc(regions, func(r tc.Region) bool { return !r.HasVoters(5) }) {
			return fmt.Errorf("%+v", regions)
		}
		return nil
	})
	logs.expectQuiet("growth", "added member")

	for _, n := range c.Nodes {
		c.Admin("store", "ok-to-stop", n.Name, "--wait")
		c.StopNodes(n)
		c.StartNodes(n)
	}
	c.Admin("store", "ok-to-stop", "n6", "--wait")
	for _, line := range logs.expectQuiet("rolling restart", "peer has stopped as announced") {
		if line.Store != "" && line.StoreName == "" {
			t.Errorf("no name in %s", line.text)
		}
	}

	// Its earlier process has announced a stop, which must not excuse this one.
	c.KillNodes(c.Nodes[5])
	missing := map[string]bool{}
	for _, n := range c.Nodes[:5] {
		missing[n.Name+".log peer is down or has restarted"], missing[n.Name+".log peer is unreachable"] = true, true
	}
	bounds.Eventually(t, "the warnings about n6", func(context.Context) error {
		for _, line := range logs.next() {
			if file, _, _ := strings.Cut(line.text, ":"); line.Level == "warn" && line.StoreName == "n6" {
				delete(missing, file+" "+line.Msg)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("missing: %v", missing)
		}
		return nil
	})
}

func TestClusterStopLogsNoWarning(t *testing.T) {
	tc.SkipIfShort(t)
	if !isBraid(t) {
		t.Skip("etcd has no such command")
	}
	dir := tc.LogDir(t)
	local := func(args ...string) {
		bounds.Run(t, tc.Braid(t), slices.Concat([]string{"cluster"}, args, []string{"--dir", dir})...).Succeeds()
	}
	defer local("stop")
	logs := &logReader{t, dir, map[string]int{}}
	port := tc.FreePorts(t, 6)
	for range 3 {
		local("start", regionArgs[0], fmt.Sprint("--base-port=", port))
		logs.next()
		local("stop")
		logs.expectQuiet("cluster stop", "stopped")
	}
}
