package resources

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCgroupLimits(t *testing.T) {
	const (
		v2 = "30 1 0:2 / /cg/v\\0402 rw shared:4 - cgroup2 cgroup2 rw\n"
		v1 = "31 1 0:3 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n32 1 0:4 /pod /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n" +
			"33 1 0:5 /pod /cg/mem rw - cgroup cgroup rw,memory\n"
	)
	type files = map[string]string
	none := math.Inf(1)
	for name, c := range map[string]struct {
		groups, mounts string
		files          files
		memory, cpus   float64
		fails          bool
	}{
		"not mounted":  {"0::/", "", nil, none, none, false},
		"v2 container": {"0::/", v2, files{"v 2/memory.max": "512\n", "v 2/cpu.max": "50000 100000\n"}, 512, 0.5, false},
		"v2 unlimited": {"0::/", v2, files{"v 2/memory.max": "max\n", "v 2/cpu.max": "max 100000\n"}, none, none, false},
		"v2 ancestor":  {"0::/a/b", v2, files{"v 2/a/b/memory.max": "900", "v 2/a/memory.high": "700", "v 2/a/cpu.max": "3 2"}, 700, 1.5, false},
		"v1 beside v2": {"3:memory:/pod/a\n2:cpuset:/x\n1:cpu,cpuacct:/pod/a\n0::/", v2 + v1, files{
			"v 2/memory.max": "1", "mem/a/memory.limit_in_bytes": "9223372036854771712", "mem/memory.limit_in_bytes": "300",
			"cpu/a/cpu.cfs_quota_us": "25", "cpu/a/cpu.cfs_period_us": "100", "cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100",
		}, 300, 0.25, false},
		"outside the mount": {"3:memory:/other", v1, files{"mem/memory.limit_in_bytes": "300"}, none, none, false},
		"malformed":         {"0::/a", v2, files{"v 2/a/memory.max": "much", "v 2/memory.max": "800"}, 800, none, true},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for path, text := range c.files {
			root["cg/"+path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got, err := cgroupMemory(root); got != c.memory || (err != nil) != c.fails {
			t.Errorf("%s: memory %v, %v; want %v", name, got, err, c.memory)
		}
		if got, err := cgroupCPUs(root); got != c.cpus || err != nil {
			t.Errorf("%s: CPUs %v, %v; want %v", name, got, err, c.cpus)
		}
	}
}

func TestBudget(t *testing.T) {
	for _, c := range []struct {
		flag, cgroup, machine, budget, cache int64 // MiB
		source                               Source
	}{
		{0, 1 << 40, 65536, 16384, 128, FromMachine},
		{0, 1 << 40, 6000, 2048, 128, FromMachine},
		{0, 1 << 40, 1024, 512, 64, FromMachine},
		{0, 512, 65536, 512, 64, FromCgroup},
		{0, 100, 65536, 256, 32, FromCgroup},
		{8192, 16384, 65536, 8192, 1536, FromFlag},
		{0, 4096, 65536, 4096, 512, FromCgroup},
	} {
		b := chooseBudget(c.flag<<20, float64(c.cgroup<<20), c.machine<<20)
		if p := b.Plan(0, 0); p.Bytes != c.budget<<20 || p.Source != c.source || p.BlockCache != c.cache<<20 {
			t.Errorf("%+v: got %+v", c, p)
		}
		if p := b.Plan(1<<20, 100<<20); p.BlockCache != 1<<20 || p.ResponseMax < 600<<20 {
			t.Errorf("%+v: flags are ignored in %+v", c, p)
		}
	}
}

func TestResponseMayTakeHalfOfTheBudget(t *testing.T) {
	for _, bytes := range []int64{MinBudgetBytes, 2 << 30, 64 << 30} {
		if got := (Budget{Bytes: bytes}).Plan(0, 1536<<10).ResponseMax; got != bytes/2 {
			t.Errorf("a response may take %d of %d bytes", got, bytes)
		}
	}
}

func TestSendOverheadShrinksWithTheBudget(t *testing.T) {
	for bytes, wantPercent := range map[int64]int{0: 100, MinBudgetBytes: 45, 2 << 30: 4, 64 << 30: 0} {
		if got := (Budget{Bytes: bytes}).Plan(0, 0).SendOverhead; int(100*got) != wantPercent {
			t.Errorf("with %d bytes: got %.3f, want %d%%", bytes, got, wantPercent)
		}
	}
}
