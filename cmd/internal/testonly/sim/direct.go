package sim

var directAims = []string{"directfence", "directleases", "directrevoke", "directsplit", "directmerge", "directlocks", "directtiny", "directregister"}

var directMutants = []Mutant{
	{"directnofallback", "T7", "directfence", []string{"T7"},
		func(m *mutants) { m.region.DirectNoFallback = true }},
	{"directanyspans", "L13", "directrevoke", []string{"L2"},
		func(m *mutants) { m.region.DirectAnySpans = true }},
	{"directanylease", "L14", "directregister", []string{"L2", "L3", "a sequential store"},
		func(m *mutants) { m.region.DirectAnyLease = true }},
	{"directhomekeys", "L13", "directrevoke", []string{"L2", "R1"},
		func(m *mutants) { m.region.DirectHomeKeys = true }},
}
