package generations

import (
	"flag"
	"testing"
)

var all = flag.Bool("all", false, "run the whole table")

// What nodes say, with the advice that must follow.
const (
	superseded    = `superseded by an offline recovery.*aside and keep it.*--join.*member add.*a mistake.*move their directories aside.*replace`
	hasLeader     = `the old one has a leader.*as its member again.*--supersede-running-cluster`
	emptyBeside   = `refusing to serve an empty cluster: move this data directory aside.*restore the same backup.*keep that node's data directory`
	displaced     = `refusing to serve a new cluster at the peer URL of member.*move this data directory aside.*store replace.*--join.*braid recover`
	notRestored   = `was not restored, and this member was: keep every data directory`
	outvoted      = `2 of 3 members refuse this node.*keep every data directory`
	wiped         = `has already been bootstrapped.*member remove`
	outdated      = `outdated copy of its data directory: if this is a copy.*leave it stopped.*keep this directory.*member remove.*braid recover`
	restoredTwice = `data directory, or a peer is left from an earlier restore.*braid recover.*new --initial-cluster-token`
	otherToken    = `cluster ID mismatch.*keep this directory`
	otherCluster  = `cluster ID mismatch.*--initial-cluster-state=existing`
	predecessor   = `waiting until no member of the previous cluster runs`
	wrongMember   = `belongs to member.*member remove`
	unreached     = `no member has reached this run.*if it runs on a copy.*member update`
	rival         = `found a node of another generation.*keep every data directory`
)

// A row gives members 1 to 3 their directories, and then starts and checks them. Node 4 is another machine.
type row struct {
	name  string
	dirs  [3]directory
	steps []step
}

var short = []row{
	{"recovered, then the others", [3]directory{recovered, current, current}, []step{
		start(1), launch(2, 3), neverServe(superseded, 2, 3), serve(latest, 1), twoGenerations(1),
		stop(1), start(2, 3), serve(latest, 2, 3), // the recovery was a mistake
	}},
	{"recovered, then empty ones", [3]directory{recovered, empty, empty}, []step{
		start(1), launch(2, 3), neverServe(emptyBeside, 2, 3), serve(latest, 1),
	}},
	{"forced beside running members", [3]directory{forced, current, current}, []step{
		start(2, 3), launch(1), refuse(hasLeader, 1), withoutForce(1), start(1), serve(latest, 1, 2, 3),
		stop(1), replace(forced, 1), supersede(1), start(1), exit(superseded, 2, 3), serve(latest, 1),
	}},
	{"recovered beside running members", [3]directory{current, current, current}, []step{
		start(2, 3), recoverWarns(1, true), replace(recovered, 1), launch(1), refuse(hasLeader, 1), serve(latest, 2, 3),
		useOldFiles(1), start(1), serve(latest, 1, 2, 3),
		stop(1, 2), recoverWarns(1, false), replace(recovered, 1), start(1), exit(superseded, 3), serve(latest, 1),
	}},
	{"empty and alone at a member's URL", [3]directory{empty, current, current}, []step{
		start(2, 3), listOnlyItself(1), launch(1), exit(displaced, 1), serve(latest, 2, 3),
		stop(2, 3), launch(1), neverServe(displaced, 1),
		start(2, 3), replace(recovered, 1), start(1), say(rival, 1), serve(absent, 1), serve(latest, 2, 3),
	}},
	{"empty and alone behind a wrong name", [3]directory{current, current, current}, []step{
		listOnlyItself(4), start(4), point(1, 4), start(2, 3), say("peer URL leads to another node", 2, 3), serve(absent, 4), stop(4), start(4),
	}},
	{"restored, then empty ones", [3]directory{restored, empty, empty}, []step{
		launch(1), listening(1), launch(2, 3), neverServe(emptyBeside, 2, 3),
		replace(restored, 2, 3), start(2, 3), serve(backedUp, 1, 2, 3),
	}},
	{"empty ones, then restored", [3]directory{restored, empty, empty}, []step{
		start(2, 3), launch(1), exit(emptyBeside, 2, 3), wait(notRestored, 1),
	}},
	{"replaced member by member", [3]directory{empty, current, current}, []step{
		start(2, 3), newToken(1), launch(1), wait(otherCluster, 1), serve(latest, 2, 3),
		stop(2), replace(empty, 2), newToken(2), launch(2), wait(predecessor, 1, 2),
		stop(3), replace(empty, 3), newToken(3), start(3), serve(absent, 1, 2, 3),
	}},
	{"two recovered", [3]directory{recovered, recovered, current}, []step{
		start(1), start(2), launch(3), neverServe(superseded, 3), say(rival, 2), twoGenerations(1),
	}},
	{"copy, and the member restarts", [3]directory{current, current, current}, []step{
		start(1, 2, 3), stop(3), clone(3, current), launch(4), contacted(4), start(3), serve(latest, 1, 2, 3),
		say(unreached, 4), neverServe(outdated, 4), stop(3), start(3), serve(latest, 3),
	}},
	{"drill behind a wrong name", [3]directory{current, current, current}, []step{
		clone(1, recovered), start(4), point(1, 4), start(2, 3), say(rival, 2, 3), serve(latest, 2, 3),
		point(1, 1), start(1), serve(latest, 1, 2, 3), oneGeneration(2),
	}},
	{"restart behind a one-way link", [3]directory{current, current, current}, []step{
		start(2, 3), point(3, nowhere), start(1), stop(2), serve(latest, 1, 3),
	}},
}

var long = []row{
	{"restored again and written, then a leftover", [3]directory{restored, restored, restored}, []step{
		start(1, 2, 3), (*scene).awaitRunsRecorded, stop(1, 2, 3), replace(restored, 1, 2), start(1, 2), write(latest, 1, 2),
		launch(3), exit(restoredTwice, 1, 2), stop(3), launch(1), neverServe(restoredTwice, 1),
		replace(recovered, 1), start(1), launch(3), neverServe(superseded, 3), serve(latest, 1),
	}},
	{"a leftover, then restored again", [3]directory{restored, restored, restored}, []step{
		start(1, 2, 3), (*scene).awaitRunsRecorded, stop(1, 2, 3), replace(restored, 1, 2),
		launch(3), listening(3), launch(1, 2), neverServe(restoredTwice, 1, 2),
		stop(3), replace(restored, 1, 2, 3), newToken(1, 2, 3), start(1, 2, 3), serve(backedUp, 1, 2, 3),
	}},
	{"restored with another token", [3]directory{restored, current, current}, []step{
		start(2, 3), newToken(1), launch(1), wait(otherToken, 1),
	}},
	{"restored, then empty ones with another token", [3]directory{restored, empty, empty}, []step{
		launch(1), listening(1), newToken(2, 3), launch(2, 3), neverServe(emptyBeside, 2, 3),
	}},
	{"founded alone, then empty ones that list it", [3]directory{empty, empty, empty}, []step{
		listOnlyItself(1), start(1), launch(2, 3), neverServe(emptyBeside, 2, 3),
	}},
	{"mistaken recovery is replaced", [3]directory{recovered, current, current}, []step{
		start(1), launch(2, 3), neverServe(superseded, 2, 3), stop(1), start(2, 3), replaceMember(1), serve(latest, 1, 2, 3),
		stop(1, 2, 3), start(1, 2, 3), serve(latest, 1, 2, 3),
	}},
	{"refused founder is added", [3]directory{recovered, empty, empty}, []step{
		start(1), launch(2), neverServe(emptyBeside, 2), existing(2), launch(2), neverServe(emptyBeside, 2), rejoin(2, 1), serve(latest, 1, 2),
	}},
	{"recovered with a respelled URL", [3]directory{recovered, current, current}, []step{
		respell(1), start(1), launch(2, 3), neverServe(superseded, 2, 3), serve(latest, 1),
	}},
	{"recovered at its address without advertising it", [3]directory{current, current, current}, []step{
		start(1, 2, 3), listListener(1), serve(latest, 1, 2, 3), stop(1, 2, 3), replace(recovered, 1), advertise(1, 4),
		start(1), launch(2, 3), neverServe(superseded, 2, 3), serve(latest, 1),
	}},
	{"all current", [3]directory{current, current, current}, []step{
		start(1, 2, 3), serve(latest, 1, 2, 3), oneGeneration(1),
	}},
	{"forced, then the others", [3]directory{forced, current, current}, []step{
		start(1), launch(2, 3), neverServe(superseded, 2, 3), serve(latest, 1), twoGenerations(1),
	}},
	{"recovered, all at once", [3]directory{recovered, current, current}, []step{
		supersede(1), launch(2, 3, 1), exit(superseded, 2, 3), serve(latest, 1),
	}},
	{"recovered, then old and empty", [3]directory{recovered, old, empty}, []step{
		start(1), launch(2), neverServe(superseded, 2), launch(3), neverServe(emptyBeside, 3), serve(latest, 1),
	}},
	{"written empty ones, then recovered", [3]directory{recovered, empty, empty}, []step{
		start(2, 3), serve(absent, 2, 3), supersede(1), start(1), exit(superseded, 2, 3), serve(latest, 1),
	}},
	{"recovered behind a partition that heals", [3]directory{recovered, current, current}, []step{
		point(1, nowhere), supersede(1), start(1, 2, 3), twoGenerations(1), point(1, 1), exit(superseded, 2, 3), serve(latest, 1),
	}},
	{"only the doctor reaches both", [3]directory{recovered, current, current}, []step{
		start(2, 3), point(1, nowhere), point(2, nowhere), stop(3), point(3, nowhere), start(1), oneGeneration(1), twoGenerations(1, 2),
	}},
	{"recovered and grown", [3]directory{recovered, current, current}, []step{
		start(1), launch(2), neverServe(superseded, 2), rejoin(2, 1), serve(latest, 1, 2), oneGeneration(1),
		stop(1), launch(3), neverServe(superseded, 3), // it learns from the new member
	}},
	{"recovered twice", [3]directory{recovered, current, current}, []step{
		start(1), rejoin(2, 1), serve(latest, 2), stop(1, 2), replace(recovered, 2), start(2),
		launch(3), neverServe(superseded, 3), launch(1), neverServe(superseded, 1), serve(latest, 2),
	}},
	{"all forced", [3]directory{forced, forced, forced}, []step{
		start(1, 2, 3), twoGenerations(1), twoGenerations(2), twoGenerations(3),
	}},
	{"recovered and restored", [3]directory{recovered, restored, restored}, []step{
		start(1), start(2, 3), serve(latest, 1), serve(backedUp, 2, 3), twoGenerations(1), twoGenerations(2),
	}},
	{"restored and empty, all at once", [3]directory{restored, empty, empty}, []step{
		launch(2, 3, 1), exit(emptyBeside, 2, 3), replace(restored, 2, 3), start(2, 3), serve(backedUp, 1, 2, 3),
	}},
	{"restored alone, then empty ones", [3]directory{restoredAlone, empty, empty}, []step{
		start(1), launch(2, 3), neverServe(emptyBeside, 2, 3), serve(backedUp, 1),
	}},
	{"restored alone, then the others", [3]directory{restoredAlone, current, current}, []step{
		start(1), start(2, 3), serve(backedUp, 1), serve(latest, 2, 3), twoGenerations(1), twoGenerations(2),
	}},
	{"written empty ones, then restored", [3]directory{restored, empty, empty}, []step{
		start(2, 3), serve(absent, 2, 3), launch(1), wait(notRestored, 1), twoGenerations(2), serve(absent, 2, 3),
	}},
	{"restored beside running members", [3]directory{restored, current, current}, []step{
		start(2, 3), launch(1), wait(notRestored, 1), twoGenerations(2), serve(latest, 2, 3),
	}},
	{"two restored, then current", [3]directory{restored, restored, current}, []step{
		start(1, 2), launch(3), neverServe(outvoted, 3), serve(backedUp, 1, 2), twoGenerations(1),
	}},
	{"two restored, then empty", [3]directory{restored, restored, empty}, []step{
		start(1, 2), launch(3), neverServe(emptyBeside, 3), serve(backedUp, 1, 2), oneGeneration(1),
	}},
	{"restored differently", [3]directory{restored, restored, restoredRaised}, []step{
		launch(3), start(1, 2), neverServe(outvoted, 3), serve(backedUp, 1, 2), twoGenerations(1),
	}},
	{"current, then empty ones", [3]directory{current, empty, empty}, []step{
		launch(1), listening(1), launch(2, 3), neverServe(wiped, 2, 3), stop(1), replace(recovered, 1), start(1), serve(latest, 1),
	}},
	{"empty ones, then current", [3]directory{current, empty, empty}, []step{
		start(2, 3), launch(1), exit(outdated, 2, 3), stop(1), replace(recovered, 1), start(1), serve(latest, 1),
	}},
	{"current, then old ones", [3]directory{current, old, old}, []step{
		launch(1), listening(1), launch(2, 3), neverServe(outdated, 2, 3),
	}},
	{"old ones, then current", [3]directory{current, old, old}, []step{
		start(2, 3), launch(1), exit(outdated, 2, 3), stop(1), replace(recovered, 1), start(1), serve(latest, 1),
	}},
	{"one old", [3]directory{current, current, old}, []step{
		start(1, 2), launch(3), neverServe(outdated, 3), serve(latest, 1, 2),
	}},
	{"copied from another member", [3]directory{current, current, copied}, []step{
		start(1, 2), launch(3), neverServe(wrongMember, 3), serve(latest, 1, 2),
	}},
	{"copy, and the member pauses", [3]directory{current, current, current}, []step{
		start(1, 2, 3), serve(latest, 3), pause(3), clone(3, current), launch(4), contacted(4), resume(3),
		serve(latest, 1, 2, 3), wait(unreached, 4), stop(4, 3), start(3), serve(latest, 3),
	}},
	{"copy before all members", [3]directory{current, current, current}, []step{
		clone(3, current), launch(4), start(1, 2), contacted(4), start(3), serve(latest, 1, 2, 3), neverServe(outdated, 4),
	}},
	{"drill", [3]directory{current, current, current}, []step{
		clone(1, recovered), start(1, 2, 3), start(4), serve(latest, 4), twoGenerations(4), oneGeneration(1), serve(latest, 1, 2, 3),
	}},
	{"moved before its URL is updated", [3]directory{current, current, current}, []step{
		clone(3, current), start(1, 2), launch(4), wait(unreached, 4), updateURL(3, 4), serve(latest, 1, 2, 4),
	}},
	{"moved while a member is down", [3]directory{current, current, current}, []step{
		start(1, 3), updateURL(3, 4), serve(latest, 3), stop(1, 3), clone(3, current), start(2, 4), serve(latest, 2, 4),
	}},
}

func TestGenerations(t *testing.T) {
	t.Parallel()
	rows := short
	if *all {
		rows = append(rows, long...)
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			newScene(t, r.dirs).run(r.steps)
		})
	}
}
