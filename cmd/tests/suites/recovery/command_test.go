package recovery

import (
	"cmp"
	"slices"
	"strings"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const prompt = "Type yes to recover: "

func (c *cluster) recover(lost []*proc.Node, flags ...string) *tc.Command {
	c.T.Helper()
	return c.Braid(append([]string{"recover", "--lost=" + strings.Join(names(lost), ",")}, flags...)...)
}

// report is the output of braid recover --lost -o json.
type report struct {
	DryRun, Recovered, Loss bool
	LostMembers             []member
	Regions                 []recovered
	CompactRevision         int64
}

type member struct{ Name string }

type recovered struct {
	ID                                  uint64
	StartKey, EndKey                    []byte
	Source                              string
	Store                               member
	FirstLostRevision, LastLostRevision int64
}

func (r recovered) part() part {
	return part{tc.Span{Start: cmp.Or(string(r.StartKey), allKeys.Start), End: cmp.Or(string(r.EndKey), allKeys.End)}}
}

// loses reports whether a write lies in the reported ranges and revisions.
func (r report) loses(key string, rev int64) bool {
	return slices.ContainsFunc(r.Regions, func(x recovered) bool {
		return x.Source != "complete" && x.part().Contains(key) && x.FirstLostRevision <= rev && rev <= x.LastLostRevision
	})
}

// damages reports whether a range overlaps a region that lost writes.
func (r report) damages(p tc.Span) bool {
	return slices.ContainsFunc(r.Regions, func(x recovered) bool {
		return x.Source != "complete" && (x.part().Contains(p.Start) || p.Contains(x.part().Start))
	})
}
