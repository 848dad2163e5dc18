package main

var watchSites = []site{
	// W1: a watch of several regions advances with the fastest of them.
	{"sourcecursor", "watchsvc/merger.go", "Through", instead("least = min(", "least = max(least, m.throughOf(s))")},
	// W3: events that a snapshot skipped are not read from history.
	{"noreset", "watchsvc/remote/table.go", "Attach", skip("g.feed.Reset(")},
	// W4: a remote source starts at the newest revision instead of the span's cursor.
	{"dropcursor", "watchsvc/remote/poll.go", "newPoll", after("firstPoll := ", "if firstPoll { after = max(after, current) }")},
	// W4: history includes whatever the engine holds, even for spans that are read remotely.
	{"unownedhistory", "watchsvc/remote/history.go", "mergeLocal", always("len(r.remote) == 0 && !r.gaps")},
	// W7: every response of a backlog names the group's frontier.
	{"frontierheader", "watchsvc/catchup.go", "finish", before("s.control(r)", "r.Revision = g.frontier")},
	// W9: a source follows the shared watermark although its region has an item to apply.
	{"stayidle", "watchsvc/idle.go", "advanceIdle", skip("m.activate(")},
	// W10: a new watcher does not revoke a filter that lacks its keys.
	{"keepfilter", "watchsvc/filter.go", "coverLocked", never("f != nil")},
	// W10, W11: after a merge, the left region's filter and window stand for both.
	{"joinkeepsfilter", "watchsvc/join.go", "join", skip("for _, s := range []*source{left, right}")},
	// W11: a new watcher reads a window that lacks its keys.
	{"readfiltered", "watchsvc/filter.go", "coverLocked", never("w.next <= s.filtering.through")},
	// W11: other stores are fed from a window that lacks events.
	{"servefiltered", "watchsvc/filter.go", "Excerpt", never("after < s.filtering.through")},
	// W12: a poll stays lazy although something waits for the changes that its filter leaves out.
	{"staylazy", "watchsvc/remote/poll.go", "noticeAwaited", after("up.awaited = ", "up.awaited = false")},
	// W12: a source does not report a change that has no event.
	{"onlyevents", "watchsvc/remote/publisher.go", "needsAdvance", never("u.after < last")},
	// W13: a remote region follows the watermark before the events of its last change have arrived.
	{"skipchange", "watchsvc/remote/follow.go", "resolve", never("cursor < changes.Last")},
	// W13: a transaction's commit does not count as a change.
	{"skipcommit", "pd/order/follow.go", "lastChange", first("if it.Count == 0 { return 0 }")},
	// W13: the stream vouches for the revisions before its acknowledgement.
	{"beforeack", "watchsvc/remote/follow.go", "resolve", never("cursor < changes.Since")},
	// W13: an acknowledgement outlasts its session.
	{"keepack", "pd/order/follow.go", "restart", skip("r.acked = false")},
	// W13: the stream resolves the keys that the region has in a directory from before its split.
	{"staledirectory", "watchsvc/remote/follow.go", "resolve", always("s.version >= changes.Directory")},
	// W13: a followed region's end, and items that a snapshot of PD skipped, go unnoticed.
	{"firstackonly", "pd/order/follow.go", "take", before("if r := f.regions[a.Region]", "if r := f.regions[a.Region]; r != nil && r.acked { continue }")},
	// W13: a replica that leaves ends the subscription of a followed region.
	{"unfollow", "pd/order/clientcore.go", "Unregister", always("c.followed.regions[id] == nil")},
	// W13: a read of history skips the revisions above those that are known to be quiet.
	{"quietforever", "watchsvc/remote/follow.go", "lastEventThrough", or("rev <= q.through", "q.through > 0")},
	// K15: a failed poll means that its regions have no leader.
	{"failedpoll", "watchsvc/remote/subscriber.go", "replaceFailed", always("now-up.failedAt >= unreachableAfter")},
	// X4: ownership is not checked again after a read.
	{"historynorecheck", "watchsvc/remote/serve.go", "recheck", after("owned = ", "owned = true")},
	{"historynorecheck", "watchsvc/remote/views.go", "lostKeys", first("return false")},
}
