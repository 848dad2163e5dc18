// Package clustersize derives the size of a whole cluster from the running totals of its members, without a scan.
//
// A member knows only the totals of all its replicas together. Their sum holds every key once for each voter, so it is
// divided by the voters per region. Where members do not report, the others stand for them in proportion.
package clustersize

import (
	"fmt"
	"math"

	"github.com/dustin/go-humanize"
)

// Member is what is known of one member.
type Member struct {
	Voters, Learners uint64 // replicas of regions
	// RegionBytes is the size of its regions according to the scheduler, which also knows it of a member that is down.
	RegionBytes uint64
	// Its totals are nil if it did not report them.
	Keys, Logical, Physical *uint64
}

// Size is the size of a cluster. A figure is nil if no member with data reported it.
type Size struct {
	// Keys and Logical count each key once, however many replicas it has. Logical is all versions, uncompressed.
	Keys    *uint64 `json:"keys,omitempty"`
	Logical *uint64 `json:"logicalBytes,omitempty"`
	// Estimated is set if a member with data did not report or is receiving a copy, or if regions differ in voters.
	Estimated bool `json:"estimated"`
	// Physical is the files of all members, except so many that did not report.
	Physical   uint64 `json:"physicalBytes"`
	Unreported int    `json:"membersUnreported"`
}

// Of returns the size of a cluster with so many regions.
func Of(members []Member, regions uint64) *Size {
	s := &Size{
		Keys:    oneCopy(members, regions, func(m Member) *uint64 { return m.Keys }),
		Logical: oneCopy(members, regions, func(m Member) *uint64 { return m.Logical }),
	}
	var voters uint64
	for _, m := range members {
		voters += m.Voters
		if m.Physical == nil {
			s.Unreported++
		} else {
			s.Physical += *m.Physical
		}
		s.Estimated = s.Estimated || m.Voters > 0 && (m.Keys == nil || m.Logical == nil || m.Learners > 0)
	}
	s.Estimated = s.Estimated || voters%max(regions, 1) != 0
	return s
}

// share is the part of a quantity that is on the members that reported.
type share struct{ reported, all float64 }

// oneCopy leaves out the members without voters, whose copies may be incomplete.
func oneCopy(members []Member, regions uint64, figure func(Member) *uint64) *uint64 {
	var sum float64
	var voters, bytes share
	for _, m := range members {
		if m.Voters == 0 {
			continue
		}
		voters.all += float64(m.Voters)
		bytes.all += float64(m.RegionBytes)
		if value := figure(m); value != nil {
			sum += float64(*value)
			voters.reported += float64(m.Voters)
			bytes.reported += float64(m.RegionBytes)
		}
	}
	covered := bytes
	if bytes.all == 0 { // without the scheduler, all regions count as equally large
		covered = voters
	}
	if covered.reported == 0 || regions == 0 {
		return nil
	}
	copies := voters.all / float64(regions) * covered.reported / covered.all
	return new(uint64(math.Round(sum / copies)))
}

// Line describes the size for braid store list.
func (s *Size) Line() string {
	about := ""
	if s.Estimated {
		about = "about "
	}
	keys, logical := "an unknown number of keys", "an unknown logical size"
	if s.Keys != nil {
		keys = fmt.Sprintf("%s%s key(s)", about, humanize.Comma(int64(*s.Keys)))
	}
	if s.Logical != nil {
		logical = about + humanize.IBytes(*s.Logical) + " logical"
	}
	line := fmt.Sprintf("cluster size: %s and %s, in one copy; %s physical on all members", keys, logical, humanize.IBytes(s.Physical))
	if s.Unreported > 0 {
		line += fmt.Sprintf(" but %d that did not respond", s.Unreported)
	}
	return line + "\n"
}
