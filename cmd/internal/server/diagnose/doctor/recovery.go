package doctor

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// recoverySteps says how to get back the quorum of some groups.
func (c *Cluster) recoverySteps(groups []uint64) []Step {
	steps := []Step{{"If the members that are down can return, start them. The groups then recover by themselves.", "systemctl start braid"}}
	if obstacle := c.onlineRecoveryObstacle(); obstacle != "" {
		return append(steps, Step{
			"If their data is gone for good, recover offline, because online recovery needs " + obstacle + ". Follow docs/operations/lost-quorum.md#offline.",
			"braid recover --help",
		})
	}
	holders := map[uint64]bool{}
	for _, id := range groups {
		for _, p := range c.byID[id].Peers {
			holders[p.Store] = true
		}
	}
	var lost, stalled []string
	for _, m := range c.members {
		if !holders[m.Id] || c.up[m.Id] {
			continue
		}
		if lost = append(lost, c.memberArgument(m)); m.Report != nil {
			stalled = append(stalled, name(m))
		}
	}
	advice := "If they are gone for good, see what online recovery would keep (docs/operations/lost-quorum.md#online)."
	if len(stalled) > 0 {
		advice += " First stop " + strings.Join(stalled, ", ") + ": recovery refuses members that run."
	}
	command := fmt.Sprintf("braid recover --lost %s --endpoints %s", strings.Join(lost, ","), shellWord(c.servingURL()))
	return append(steps, Step{advice, command + " --dry-run"}, Step{"Then recover, which removes those members. The other regions keep serving.", command})
}

// onlineRecoveryObstacle returns what the cluster lacks for an online recovery, or "".
func (c *Cluster) onlineRecoveryObstacle() string {
	switch {
	case c.Pd == nil:
		return "multi-group mode"
	case !c.HasQuorum(c.Pd):
		return "a quorum of the placement group"
	}
	return ""
}

// plainName matches what a shell, a flag parser and a comma-separated list all leave alone.
var plainName = regexp.MustCompile(`^\w[\w.-]*$`)

// memberArgument returns a word that names one member and no other: its name if possible, or else its id.
func (c *Cluster) memberArgument(m *doctorpb.Member) string {
	words := func(m *doctorpb.Member) []string { return []string{m.Name, fmt.Sprintf("%x", m.Id), fmt.Sprint(m.Id)} }
	for _, word := range words(m) {
		taken := slices.ContainsFunc(c.members, func(other *doctorpb.Member) bool { return other != m && slices.Contains(words(other), word) })
		if plainName.MatchString(word) && !taken {
			return word
		}
	}
	return fmt.Sprintf("%x", m.Id) // the command says that it is ambiguous
}

// servingURL returns the client URL of a healthy member, or a placeholder.
func (c *Cluster) servingURL() string {
	for _, m := range c.reporters {
		if c.up[m.Id] && m.Report.Serving && len(m.ClientUrls) > 0 {
			return m.ClientUrls[0]
		}
	}
	return "CLIENT_URL"
}
