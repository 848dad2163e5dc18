package compare

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

func TestParseCPUProfile(t *testing.T) {
	var data bytes.Buffer
	if err := pprof.StartCPUProfile(&data); err != nil {
		t.Skip(err)
	}
	for start, _ := processCPU(os.Getpid()); ; {
		if now, err := processCPU(os.Getpid()); err != nil || now-start > 200*time.Millisecond {
			break
		}
	}
	pprof.StopCPUProfile()
	samples, err := parseCPUProfile(data.Bytes())
	if err != nil || !slices.ContainsFunc(samples, func(s cpuSample) bool {
		inner := slices.Index(s.stack, "braid/cmd/internal/tools/bench/compare.processCPU")
		return s.cpu >= 10*time.Millisecond && inner >= 0 && inner < slices.Index(s.stack, "testing.tRunner")
	}) {
		t.Errorf("%v, %v", samples, err)
	}
	if _, err := parseCPUProfile(data.Bytes()[:data.Len()/2]); err == nil {
		t.Error("half a profile was read")
	}
}

func busyByName(samples ...cpuSample) map[string]time.Duration {
	busy := map[string]time.Duration{}
	for _, c := range lowestCeilings([][]cpuSample{samples}, 1, []float64{0}) {
		busy[c.name] = c.busy
	}
	return busy
}

func TestSamplesCountForOneStage(t *testing.T) {
	const worker = "braid/raftstore.(*Store).work"
	samples := []cpuSample{
		{stack: []string{"runtime.memmove", "braid/pd.(*Replica).Work", worker}, cpu: time.Second},
		{stack: []string{"runtime.memmove", "braid/region.apply", worker}, cpu: 6 * time.Second},
		{stack: []string{"braid/raftstore.(*Store).runDetached.func1"}, cpu: 2 * time.Second},
		{stack: []string{worker + "load"}, cpu: time.Hour},
	}
	if got := busyByName(samples...); !maps.Equal(got, map[string]time.Duration{"PD": time.Second, regionWorker: 8 * time.Second}) {
		t.Errorf("got %v", got)
	}
	if got := describeSamples(samples[1:3], 1); got != "region.apply 75%" {
		t.Errorf("the worker is described as %q", got)
	}
}

func TestAStageWaitsForItsHelpers(t *testing.T) {
	const parallel = "braid/watchsvc.(*Hub).readParallel"
	got := busyByName(
		cpuSample{stack: []string{parallel, "braid/gateway.(*watchStream).send"}, cpu: time.Second},
		cpuSample{stack: []string{parallel + ".func1"}, cpu: 32 * time.Second},
	)
	if got["watch stream"] != 3*time.Second {
		t.Errorf("busy for %v, want 3s", got)
	}
}

func TestMarksTellGoroutinesAndMutexesApart(t *testing.T) {
	sample := func(mark uint64, seconds time.Duration, stack ...string) cpuSample {
		s := cpuSample{cpu: seconds * time.Second}
		s.add(&profile.Location{Address: mark, Line: []profile.Line{{Function: &profile.Function{}}}})
		for _, name := range stack {
			s.add(&profile.Location{Address: 1, Line: []profile.Line{{Function: &profile.Function{Name: name}}}})
		}
		return s
	}
	const stream, publish, start = "braid/gateway.(*watchStream).send", "braid/watchsvc/remote.publish", "sync.(*WaitGroup).Go.func1"
	got := busyByName(
		sample(goroutineMark+1, 2, stream), sample(goroutineMark+2, 3, stream),
		sample(goroutineMark+3, 4, "braid/mvcc.read", publish, "braid/node.start.func2", start), sample(goroutineMark+3, 1, publish, start),
		sample(goroutineMark+4, 2, publish, start), sample(goroutineMark+5, 9, "runtime.gcBgMarkWorker"),
		sample(lockMark+8, 1, stream), sample(lockMark+8, 5, "braid/a.lock"), sample(lockMark+16, 4, "braid/a.lock"),
	)
	want := map[string]time.Duration{"watch stream": 3 * time.Second, "goroutine remote.publish": 5 * time.Second, "mutex of a.lock": 6 * time.Second}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A renamed function would make its stage look cheaper.
func TestStageFunctionsExist(t *testing.T) {
	name := regexp.MustCompile(`^braid/(.+)\.\(\*(\w+)\)\.(\w+)$`)
	for _, st := range serialStages {
		for _, function := range slices.Concat(st.functions, st.helpers, scalable) {
			m := name.FindStringSubmatch(function)
			if !strings.HasPrefix(function, "braid/") {
				continue
			}
			files, err := filepath.Glob(filepath.Join("../../../../..", m[1], "*.go"))
			if err != nil || !slices.ContainsFunc(files, func(file string) bool {
				src, err := os.ReadFile(file)
				return err == nil && strings.Contains(string(src), " *"+m[2]+") "+m[3]+"(")
			}) {
				t.Errorf("%s was not found: %v", function, err)
			}
		}
	}
}
