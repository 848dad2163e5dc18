package order

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"braid/pd/pdpb"
)

func TestOnlyLiveRegionsAreFound(t *testing.T) {
	core := NewCore()
	descriptors := map[pdpb.RegionID]*pdpb.Descriptor{}
	for _, id := range []pdpb.RegionID{9, 2, 1 << 40, 5, 3} {
		descriptors[id] = &pdpb.Descriptor{ID: id, StartIndex: uint64(id)}
		core.AddRegion(descriptors[id])
	}
	core.EndRegions([]pdpb.RegionRecovery{{Region: 5}}, &CutResult{})
	core.OpenMerge(pdpb.Merge{Attempt: 10, Left: 2, Right: 3})
	core.txns.open[0].prepared = []pdpb.RegionID{2, 3}
	if _, ok := core.CommitMerge(10, descriptors[2], descriptors[3]); !ok {
		t.Fatal("the merge was refused")
	}
	loaded, _, err := LoadState(core.AppendState(nil))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]*Core{"running": core, "loaded": loaded} {
		for id := range descriptors {
			p, found := c.Position(id)
			if found != (id >= 9) || found && p.Upto != uint64(id) {
				t.Errorf("%s core, region %d: found is %t, at %+v", name, id, found, p)
			}
		}
	}
}

// BenchmarkUnorderedReports orders cuts of 300 regions that report in no order, as those of many stores do.
func BenchmarkUnorderedReports(b *testing.B) {
	const perCut = 300
	for _, regions := range []int{1000, 100_000} {
		b.Run(fmt.Sprintf("regions=%d", regions), func(b *testing.B) {
			core, cutter := NewCore(), NewCutter(CutterOptions{})
			for i := range regions {
				core.AddRegion(&pdpb.Descriptor{ID: pdpb.RegionID(i + 2)})
			}
			cutter.Role(true, 1, 0)
			turns, runs := rand.New(rand.NewPCG(1, 2)).Perm(regions), make([]pdpb.Run, perCut)
			var reports int
			var index uint64
			cut := func() {
				for i := range runs {
					upto := uint64(reports/regions + 1)
					runs[i] = pdpb.Run{Index: upto, Cum: upto}
					cutter.Offer(core, &pdpb.Report{
						Region: pdpb.RegionID(turns[reports%regions] + 2), From: upto - 1, Upto: upto, UptoTerm: 1, Cum: upto,
						Runs: runs[i : i+1], Sealed: upto - 1,
					})
					reports++
				}
				p, ok := cutter.Next(core, nil)
				if !ok {
					b.Fatal("no cut")
				}
				index++
				cutter.Proposed(p, index)
				if res := core.Apply(p); res.Revisions != perCut {
					b.Fatalf("the cut ordered %d writes", res.Revisions)
				}
				cutter.Applied(index)
			}
			for reports < regions {
				cut() // a region's first report allocates
			}
			for b.Loop() {
				cut()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*perCut), "ns/report")
		})
	}
}
