package sim

// memberMutants drop the rules of membership changes and replica moves. Scripted tests catch those that
// random schedules do not reach: volatileconfcommit and nocommitinelections in raftstore/reconfig, and
// reuserestored in region/host.
var memberMutants = []Mutant{
	{"nosenderaddress", "G1", "lostleader", []string{"LIVENESS"}, nil},
	{"unreportedpeers", "G1", "moves", []string{"LIVENESS"}, nil},
	{"splitduringchange", "G2", "moves", []string{"G2"}, nil},
	{"moveunflushed", "G2", "moves", []string{"G2"}, nil},
	{"noepochcheck", "G2", "moves", []string{"G2"}, nil},
	{"nocopycheck", "G3", "splitmove", []string{"G2", "G3"}, nil},
	{"emptylearner", "G4", "moves", []string{"I4", "I7", "G3", "diverged"},
		func(m *mutants) { m.product = []string{"emptychild"} }},
	{"truncatebehind", "G5", "movesnap", []string{"G5"}, nil},
	{"destroyunlisted", "X1", "splitmove", []string{"X1"}, nil},
	{"destroydemoting", "X1", "small", []string{"X1"}, nil},
	{"discardfirst", "X2", "moves", []string{"X2"}, nil},
	{"tombstoneunflushed", "X2", "splitmove", []string{"X2"}, nil},
	{"nosweep", "X2", "splitmove", []string{"left without a replica"}, nil},
	{"ignoretombstones", "X2", "splitmove", []string{"X2"}, nil},
	{"nodiscardclaim", "X3", "moves", []string{"X3"}, nil},
	{"noownerrecheck", "X4", "moves", []string{"I4"}, nil},
	{"promoteearly", "N2", "resize", []string{"N2"}, nil},
	{"removeearly", "N3", "members", []string{"N3"}, nil},
	{"keepsharedfsync", "N6", "resize", []string{"N6"}, nil},
}
