package sim

var directAims = []string{"directfence", "directleases", "directrevoke", "directsplit", "directmerge", "directlocks", "directtiny", "directregister"}

var directMutants = []Mutant{
	{"directnofallback", "T7", "directfence", []string{"T7"}, nil},
	{"directanyspans", "L13", "directrevoke", []string{"L2"}, nil},
	{"directanylease", "L14", "directregister", []string{"L2", "L3", "a sequential store"}, nil},
	{"directhomekeys", "L13", "directrevoke", []string{"L2", "R1"}, nil},
}
