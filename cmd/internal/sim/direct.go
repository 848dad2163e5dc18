package sim

var directAims = []string{"directfence", "directleases", "directsplit", "directmerge", "directlocks", "directtiny"}

var directMutants = []Mutant{
	{"directnofallback", "T7", "directfence", []string{"T7"},
		func(m *mutants) { m.region.DirectNoFallback = true }},
}
