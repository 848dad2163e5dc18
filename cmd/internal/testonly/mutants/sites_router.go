package main

var routerSites = []site{
	// E6: a write of unknown outcome is sent again.
	{"repeatunknown", "router/propose.go", "handle", or("notExecuted(err)", "errors.Is(err, ErrUnknownOutcome)")},
	// S10: a get joins a batch that has another read point.
	{"shareanypoint", "router/gets.go", "join", always("b.view == v")},
	// T1: a range that is only read is not locked.
	{"norangelock", "router/cross.go", "participants", after("parts[i].heads = ", "parts[i].locks = slices.DeleteFunc(parts[i].locks, readsRange)")},
	{"norangelock", "router/cross.go", "", declare("func readsRange(l regionpb.LockSpan) bool { _, single := l.Span.Single(); return !single && !l.Exclusive && l.Lease == 0 }")},
	// T2: only participants with effects prepare.
	{"roskip", "router/cross.go", "evaluate", before("a.ids = append(", "if !writes[i] { continue }")},
	{"roskip", "router/txn/coordinator.go", "Evaluated", before("c.parts[i] = preparing", "if !writes[i] { c.parts[i] = refused; continue }")},
	{"roskip", "router/txn/coordinator.go", "Asked", and("slices.Contains(c.parts, refused)", "c.direct")},
	// T5: an attempt that takes all its locks at once waits for them.
	{"lockunordered", "router/cross.go", "lock", never("a.eager")},
	// L2: a revocation does not check that it has locked all regions of a lease.
	{"leasenoreread", "router/txn/revocation.go", "Recheck", always("coversLease(locked[l.ID], l.ID, rec)")},
	// L4: an attempt registers a lease while it holds its locks.
	{"leaseregisterheld", "router/cross.go", "evaluate", after("if !known", "if errors.Is(err, errAgain) { _, failed := a.job.between(ctx); err = errors.Join(err, failed) }")},
	// L7: an expiry ends a later lease with the same id.
	{"leaseanygrant", "router/txn/revocation.go", "matching", or("l.Means(rec)", "rec != nil")},
}
