package pdpb

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb/clusterpb"
)

// The types of cluster.go and peers.go are encoded as Protocol Buffers behind a length, so that they can be
// embedded in this package's other encodings.

func appendMessage(b []byte, m proto.Message) []byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("pdpb: failed to encode %T: %v", m, err)) // only invalid UTF-8 fails; see validText
	}
	return AppendBytes(b, data)
}

func (d *Dec) message(m proto.Message) {
	if err := proto.Unmarshal(d.Bytes(), m); err != nil {
		d.Fail("%T: %v", m, err)
	}
}

// validText makes a name or URL fit for a string field: flags may hold any bytes.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

func convert[From, To any](list []From, f func(From) To) []To {
	var out []To
	for _, x := range list {
		out = append(out, f(x))
	}
	return out
}

func (d *Dec) embeddedDescriptor(data []byte) Descriptor {
	inner := NewDec(data)
	r := inner.Descriptor()
	if err := inner.Done(); err != nil {
		d.Fail("descriptor: %v", err)
	}
	return r
}

func moveToProto(m Move) *clusterpb.Move {
	return &clusterpb.Move{Group: uint64(m.Group), From: uint64(m.From), To: uint64(m.To)}
}

func moveFromProto(m *clusterpb.Move) Move {
	return Move{Group: raftid.GroupID(m.GetGroup()), From: raftid.StoreID(m.GetFrom()), To: raftid.StoreID(m.GetTo())}
}

func mergeToProto(m Merge) *clusterpb.Merge {
	return &clusterpb.Merge{Left: uint64(m.Left), Right: uint64(m.Right), Attempt: uint64(m.Attempt), Aborts: uint32(m.Aborts)}
}

func mergeFromProto(m *clusterpb.Merge) Merge {
	return Merge{Left: RegionID(m.GetLeft()), Right: RegionID(m.GetRight()), Attempt: AttemptID(m.GetAttempt()), Aborts: int(m.GetAborts())}
}

// Append appends the encoding of the table.
func (c *Cluster) Append(b []byte) []byte {
	return appendMessage(b, &clusterpb.Cluster{
		Version: c.Version, Paused: c.Paused, Level: uint32(c.Level), Replicas: uint32(c.Replicas), Pd: c.PD.Append(nil),
		Members: convert(c.Members, func(m Member) *clusterpb.Member {
			return &clusterpb.Member{
				Id: uint64(m.ID), Name: validText(m.Name), PeerUrls: convert(m.PeerURLs, validText), ClientUrls: convert(m.ClientURLs, validText),
				State: uint32(m.State), Started: m.Started, Claim: m.Claim, Leaving: m.Leaving, Draining: m.Draining,
			}
		}),
		Removed: convert(c.Removed, func(id raftid.StoreID) uint64 { return uint64(id) }),
		Moves:   convert(c.Moves, moveToProto),
		Merges:  convert(c.Merges, mergeToProto),

		LeaseRepair: int64(c.LeaseRepair),
	})
}

// Cluster reads a member table.
func (d *Dec) Cluster() *Cluster {
	var c clusterpb.Cluster
	d.message(&c)
	return &Cluster{
		Version: c.Version, Paused: c.Paused, Level: Level(c.Level), Replicas: int(c.Replicas), PD: d.embeddedDescriptor(c.Pd),
		Members: convert(c.Members, func(m *clusterpb.Member) Member {
			return Member{
				Store: Store{ID: raftid.StoreID(m.Id), Name: m.Name, PeerURLs: m.PeerUrls, ClientURLs: m.ClientUrls},
				State: MemberState(m.State), Started: m.Started, Claim: m.Claim, Leaving: m.Leaving, Draining: m.Draining,
			}
		}),
		Removed: convert(c.Removed, func(id uint64) raftid.StoreID { return raftid.StoreID(id) }),
		Moves:   convert(c.Moves, moveFromProto),
		Merges:  convert(c.Merges, mergeFromProto),

		LeaseRepair: mvcc.Revision(c.LeaseRepair),
	}
}

// DecodeCluster decodes what Cluster.Append wrote.
func DecodeCluster(b []byte) (*Cluster, error) {
	d := NewDec(b)
	c := d.Cluster()
	if err := d.Done(); err != nil {
		return nil, err
	}
	return c, nil
}

// Append appends the encoding of the command.
func (c *Command) Append(b []byte) []byte {
	return appendMessage(b, &clusterpb.Command{
		Kind: uint32(c.Kind), IfVersion: c.IfVersion, Member: uint64(c.Member), PeerUrls: convert(c.PeerURLs, validText),
		Learner: c.Learner, LearnersMax: uint32(c.LearnersMax), Claim: c.Claim, Move: moveToProto(c.Move), Merge: mergeToProto(c.Merge),
		Level: uint32(c.Level), Replicas: uint32(c.Replicas), Pd: c.PD.Append(nil),
		Lost: convert(c.Recovery.Lost, toUint64), Recover: convert(c.Recovery.Regions, regionRecoveryToProto), Revision: int64(c.Revision),
	})
}

// Command reads a command.
func (d *Dec) Command() *Command {
	var c clusterpb.Command
	d.message(&c)
	return &Command{
		Kind: CommandKind(c.Kind), IfVersion: c.IfVersion, Member: raftid.StoreID(c.Member), PeerURLs: c.PeerUrls,
		Learner: c.Learner, LearnersMax: int(c.LearnersMax), Claim: c.Claim, Move: moveFromProto(c.Move), Merge: mergeFromProto(c.Merge),
		Level: Level(c.Level), Replicas: int(c.Replicas), PD: d.embeddedDescriptor(c.Pd),
		Recovery: Recovery{Lost: convert(c.Lost, toStoreID), Regions: convert(c.Recover, regionRecoveryFromProto)},
		Revision: mvcc.Revision(c.Revision),
	}
}

// Append appends the encoding of the change.
func (c PeerChange) Append(b []byte) []byte {
	return appendMessage(b, &clusterpb.PeerChange{
		Group: uint64(c.Group), Epoch: c.Epoch, Kind: uint32(c.Kind), Add: uint64(c.Add), Remove: uint64(c.Remove),
		Attempt: uint64(c.Attempt),
	})
}

// PeerChange reads a change.
func (d *Dec) PeerChange() PeerChange {
	var c clusterpb.PeerChange
	d.message(&c)
	return PeerChange{
		Group: raftid.GroupID(c.Group), Epoch: c.Epoch, Kind: ChangeKind(c.Kind), Add: raftid.StoreID(c.Add), Remove: raftid.StoreID(c.Remove),
		Attempt: AttemptID(c.Attempt),
	}
}

// AppendReportRequest appends the encoding of a request for the GroupReports of groups.
func AppendReportRequest(b []byte, groups []raftid.GroupID) []byte {
	return appendMessage(b, &clusterpb.ReportRequest{Groups: convert(groups, func(id raftid.GroupID) uint64 { return uint64(id) })})
}

// ReportRequest reads what AppendReportRequest wrote.
func (d *Dec) ReportRequest() []raftid.GroupID {
	var r clusterpb.ReportRequest
	d.message(&r)
	return convert(r.Groups, func(id uint64) raftid.GroupID { return raftid.GroupID(id) })
}

// AppendGroupReports appends the encoding of reports.
func AppendGroupReports(b []byte, list []GroupReport) []byte {
	return appendMessage(b, &clusterpb.ReportResponse{Reports: convert(list, func(g GroupReport) *clusterpb.GroupReport {
		return &clusterpb.GroupReport{
			Group: uint64(g.Group), Epoch: g.Epoch, Leader: uint64(g.Leader), Frozen: uint64(g.Frozen), Comparing: g.Comparing,
			Obstacle: g.Obstacle, Undecided: g.Undecided,
			Peers: convert(g.Peers, func(p PeerReport) *clusterpb.PeerReport {
				return &clusterpb.PeerReport{Store: uint64(p.Store), Copy: p.Copy, Lag: p.Lag, SnapshotBytes: p.SnapshotBytes, Installing: p.Installing}
			}),
		}
	})})
}

// GroupReports reads what AppendGroupReports wrote.
func (d *Dec) GroupReports() []GroupReport {
	var r clusterpb.ReportResponse
	d.message(&r)
	return convert(r.Reports, func(g *clusterpb.GroupReport) GroupReport {
		return GroupReport{
			Group: raftid.GroupID(g.Group), Epoch: g.Epoch, Leader: raftid.StoreID(g.Leader), Frozen: AttemptID(g.Frozen), Comparing: g.Comparing,
			Obstacle: g.Obstacle, Undecided: g.Undecided,
			Peers: convert(g.Peers, func(p *clusterpb.PeerReport) PeerReport {
				return PeerReport{Store: raftid.StoreID(p.Store), Copy: p.Copy, Lag: p.Lag, SnapshotBytes: p.SnapshotBytes, Installing: p.Installing}
			}),
		}
	})
}
