package main

var leaseSites = []site{
	// L5: renewals do not wait for an expiry that has begun.
	{"leaserenewending", "leasesvc/core.go", "Renew", never("l.state != alive || now >= l.deadline")},
	// L6: a new leader does not extend the leases.
	{"leasenoextend", "leasesvc/core.go", "Loaded", value("c.o.Extend", "0")},
	// L6: a leader renews without being confirmed.
	{"leasenoconfirm", "leasesvc/core.go", "Remaining", never("now >= h.until")},
	{"leasenoconfirm", "leasesvc/confirm.go", "promise", always("late < 0")},
	// L8: a leader passes no timers to its successor.
	{"leasenohandover", "leasesvc/handover.go", "handOver", first("return")},
	// L9: leases get no time after an outage of PD.
	{"leasenograce", "leasesvc/outage.go", "Probed", skip("if confirmed {")},
}
