package recovery

import (
	"errors"
	"fmt"
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
)

func span(start, end string) mvcc.Span {
	if end == "" {
		return mvcc.Span{Start: []byte(start)}
	}
	return mvcc.Span{Start: []byte(start), End: []byte(end)}
}

func TestChoose(t *testing.T) {
	regions := []pdpb.Descriptor{{ID: 2, Span: span("", "m")}, {ID: 3, Span: span("m", "")}}
	has := func(start, end string, floor, through mvcc.Revision) replica {
		return replica{span: span(start, end), floor: floor, through: through}
	}
	for _, tc := range []struct {
		name     string
		replicas []replica
		accept   []pdpb.RegionID
		want     string
	}{
		{"slowest region decides", []replica{has("", "m", -1, 9), has("m", "", -1, 7)}, nil, "7 from 9 7"},
		{"best replica of each", []replica{has("", "m", -1, 9), has("m", "", -1, 7), has("", "m", -1, 5), has("m", "", -1, 10)}, nil, "9 from 9 10"},
		{"parent stands in for its child", []replica{has("", "m", -1, 9), has("", "", -1, 4)}, nil, "4 from 9 4"},
		{"directory missed a split", []replica{has("", "m", -1, 9), has("m", "t", -1, 9)}, nil, `blocked by 3["t",+inf)`},
		{"missing", []replica{has("m", "", -1, 7)}, nil, `blocked by 2["","m")`},
		{"missing and accepted", []replica{has("m", "", -1, 7)}, []pdpb.RegionID{2}, "7 from 7 without 2"},
		{"another one accepted", []replica{has("m", "", -1, 7)}, []pdpb.RegionID{3}, `blocked by 2["","m")`},
		{"compacted above", []replica{has("", "m", 8, 9), has("m", "", -1, 7)}, nil, `blocked by 3["m",+inf)`},
		{"compacted exactly there", []replica{has("", "m", 7, 9), has("m", "", -1, 7)}, nil, "7 from 9 7"},
		{"uncompacted replica", []replica{has("", "m", 8, 9), has("", "m", 2, 8), has("m", "", -1, 7)}, nil, "7 from 8 7"},
		{"behind and accepted", []replica{has("", "m", 8, 9), has("m", "", -1, 7)}, []pdpb.RegionID{3}, "9 from 9 without 3"},
		{"complete region is kept though accepted", []replica{has("", "", -1, 9)}, []pdpb.RegionID{3}, "9 from 9 9"},
		{"unknown region", []replica{has("", "", -1, 9)}, []pdpb.RegionID{4}, "cannot accept the loss of region 4: no such region"},
	} {
		c, err := choose(regions, tc.replicas, tc.accept)
		var got string
		var incomplete *IncompleteError
		switch {
		case errors.As(err, &incomplete):
			got = "blocked by"
			for _, r := range incomplete.Ranges {
				got += fmt.Sprintf(" %d%v", r.Region, r.Span)
			}
		case err != nil:
			got = err.Error()
		default:
			got = fmt.Sprint(c.revision, " from")
			for _, p := range c.parts {
				got += fmt.Sprint(" ", p.through)
			}
			for _, r := range c.lost {
				got += fmt.Sprint(" without ", r.Region)
			}
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}
