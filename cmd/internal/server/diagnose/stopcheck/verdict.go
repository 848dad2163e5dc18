package stopcheck

import (
	"fmt"
	"strings"

	"braid/cmd/internal/server/diagnose/doctor"
)

// Verdict is the result of Check. Its texts are free of control characters.
type Verdict struct {
	OK bool `json:"ok"`
	// Members are those that were asked about, and Down all that did not respond.
	Members []string `json:"members"`
	Down    []string `json:"notResponding"`
	// Groups would lose their quorum.
	Groups []Group `json:"groups"`
	// Unknown says why the groups' voters could not be established. Groups may then be incomplete.
	Unknown string `json:"unknown,omitempty"`
	// Hopeless is set if some group would lose its quorum even with all other members in order.
	Hopeless bool `json:"waitingCannotHelp"`
	// Warnings name the members that may not come back. They refuse nothing: a restart with other flags may be the cure.
	Warnings []string `json:"warnings,omitempty"`
}

// Group is a region or the placement group.
type Group struct {
	ID        uint64  `json:"group"`
	Placement bool    `json:"placementGroup"`
	Range     string  `json:"range,omitempty"`
	Reason    string  `json:"reason"`
	Voters    []Voter `json:"voters"`
	Hopeless  bool    `json:"waitingCannotHelp"`
}

// Voter is a member that has a vote in a group, or that is Incoming and about to get one.
type Voter struct {
	Name     string `json:"name"`
	Incoming bool   `json:"incoming,omitempty"`
	// State is StateReady, or says why the voter does not count.
	State string `json:"state"`
}

// States of a Voter.
const (
	StateReady  = "ready"
	StateToStop = "to be stopped"
)

func (g Group) String() string {
	if g.Placement {
		return "the placement group"
	}
	return fmt.Sprintf("region %d %s", g.ID, g.Range)
}

func (g Group) line() string {
	var voters []string
	for _, v := range g.Voters {
		if v.Incoming {
			v.Name += " (incoming)"
		}
		voters = append(voters, v.Name+" "+v.State)
	}
	return fmt.Sprintf("%s: %s: %s", g, g.Reason, strings.Join(voters, ", "))
}

func (v *Verdict) headline() string {
	members := strings.Join(v.Members, ", ")
	switch {
	case v.OK:
		return "ok to stop " + members
	case v.Unknown != "":
		return fmt.Sprintf("not ok to stop %s: the outcome is unknown, because %s", members, v.Unknown)
	}
	return fmt.Sprintf("not ok to stop %s: %s would have no quorum", members, doctor.Count(len(v.Groups), "group"))
}

// Summary is one line with the first obstacle.
func (v *Verdict) Summary() string {
	if v.Unknown != "" || len(v.Groups) == 0 {
		return v.headline()
	}
	return v.headline() + "; " + v.Groups[0].line()
}

// Text names every group.
func (v *Verdict) Text() string {
	var b strings.Builder
	fmt.Fprintln(&b, v.headline())
	for _, g := range v.Groups {
		fmt.Fprintf(&b, "  %s\n", g.line())
	}
	for _, warning := range v.Warnings {
		fmt.Fprintf(&b, "warning: %s\n", warning)
	}
	if len(v.Down) > 0 {
		fmt.Fprintf(&b, "not responding: %s\n", strings.Join(v.Down, ", "))
	}
	if v.Hopeless {
		fmt.Fprintln(&b, "Waiting cannot help: a majority of a group's voters must keep running. Name fewer members, add members, or accept the outage.")
	}
	return b.String()
}
