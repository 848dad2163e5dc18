package compare

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"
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

func TestSamplesCountForOneStage(t *testing.T) {
	const worker = "braid/raftstore.(*Store).work"
	stages := attribute([]cpuSample{
		{[]string{"runtime.memmove", "braid/pd.(*Replica).Work", worker}, time.Second},
		{[]string{"runtime.memmove", "braid/region.apply", worker}, 6 * time.Second},
		{[]string{"braid/raftstore.(*Store).runDetached.func1"}, 2 * time.Second},
		{[]string{worker + "load"}, time.Hour},
	})
	if pd, regions := stages[1], stages[2]; pd.total != time.Second || regions.total != 8*time.Second || regions.top(1) != "region.apply 75%" {
		t.Errorf("%+v", stages)
	}
}

func TestAStageWaitsForItsHelpers(t *testing.T) {
	const streams, parallel = 4, "braid/watchsvc.(*Hub).readParallel"
	stages := attribute([]cpuSample{
		{[]string{parallel, "braid/gateway.(*watchStream).send"}, time.Second},
		{[]string{parallel + ".func1"}, 32 * time.Second},
	})
	if got := serialStages[streams].busy(stages[streams]); got != 3*time.Second {
		t.Errorf("busy for %s, want 3s", got)
	}
}

// A renamed function would make its stage look cheaper.
func TestStageFunctionsExist(t *testing.T) {
	name := regexp.MustCompile(`^braid/(.+)\.\(\*(\w+)\)\.(\w+)$`)
	for _, st := range serialStages {
		for _, function := range slices.Concat(st.functions, st.helpers) {
			m := name.FindStringSubmatch(function)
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
