package main

var serverSites = []site{
	// N0: a store does not record which members have started.
	{"forgetstarted", "cmd/internal/server/member/admission/admission.go", "recordStart", first("return id")},
	// N5: a store ignores the tables of stores that it does not know as members.
	{"judgebeforeexchange", "cmd/internal/server/member/admission/admission.go", "Meet", or("!SameCluster(&id, s)", "!isMember(&id, peer)")},
	// N8: a run is admitted although no member has reached it at its URL.
	{"admitunreached", "cmd/internal/server/member/admission/reach.go", "checkReached", first("return nil")},
	// V2: the level is raised as soon as all members support it.
	{"raisewithoutpromises", "cmd/internal/server/member/admission/level.go", "NextStep", never("!promised")},
	{"raisewithoutpromises", "cmd/internal/server/member/admission/level.go", "NextStep", never("unpromised != nil")},
	// N11: every voter whose member responds counts as ready.
	{"stoplagging", "cmd/internal/server/diagnose/stopcheck/stopcheck.go", "obstacle", always("joining")},
	// N11: only the present voters count, although replicas are moving.
	{"stopduringmove", "cmd/internal/server/diagnose/stopcheck/stopcheck.go", "judge", always("change.keepsQuorum(counts)")},
	{"stopduringmove", "cmd/internal/server/diagnose/stopcheck/stopcheck.go", "staysConnected", always("change.keepsQuorum(follows)")},
}
