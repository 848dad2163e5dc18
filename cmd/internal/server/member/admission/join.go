package admission

import (
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// JoinAdvice is for a node that a running cluster does not count as a member.
const JoinAdvice = `to join a running cluster, start on an empty data directory with --join, or after "etcdctl member add" with --initial-cluster-state=existing`

// Describe returns what a joining node needs to know.
func Describe(id *datadir.Identity) *admissionpb.Description {
	d := &admissionpb.Description{ClusterId: id.ClusterID, Terms: id.Terms, Mode: id.Mode, WasSingleGroup: id.WasSingleGroup}
	d.LevelPromised, d.Release = uint32(id.Format), id.Release
	for _, s := range id.Founders {
		_, started := id.Started[s.ID]
		d.Founders = append(d.Founders, &admissionpb.Founder{Id: uint64(s.ID), Name: s.Name, PeerUrls: s.PeerURLs, Started: started || s.ID == id.StoreID})
	}
	if id.Table != nil {
		d.Table = id.Table.Append(nil)
	}
	d.RemovedNames = map[uint64]string{}
	for member, name := range id.RemovedNames {
		d.RemovedNames[uint64(member)] = strings.ToValidUTF8(name, "?")
	}
	return d
}

// Described returns the part of an identity that all members share.
func Described(d *admissionpb.Description) (id datadir.Identity, err error) {
	promised := max(pdpb.Level(d.GetLevelPromised()), pdpb.LevelStatic)
	id = datadir.Identity{Format: promised, ClusterID: d.GetClusterId(), Terms: d.GetTerms(), Mode: d.GetMode(), WasSingleGroup: d.GetWasSingleGroup()}
	for _, f := range d.GetFounders() {
		id.Founders = append(id.Founders, pdpb.Store{ID: raftid.StoreID(f.Id), Name: f.Name, PeerURLs: f.PeerUrls})
		if f.Started {
			id = recordStart(id, raftid.StoreID(f.Id), datadir.Run{})
		}
	}
	for member, name := range d.GetRemovedNames() {
		if id.RemovedNames == nil {
			id.RemovedNames = map[raftid.StoreID]string{}
		}
		id.RemovedNames[raftid.StoreID(member)] = name
	}
	if len(d.GetTable()) == 0 {
		return id, nil
	}
	table, err := pdpb.DecodeCluster(d.Table)
	if err != nil {
		return id, fmt.Errorf("invalid member table: %w", err)
	}
	return LearnTable(id, table), nil
}

// Applicant is a node that starts without data, and with --join or --initial-cluster-state=existing.
type Applicant struct {
	Name, Mode string
	// Terms are those that the node would have as a founder.
	Terms string
	// Listed is --initial-cluster. Its ids are ignored.
	Listed []pdpb.Store
	// ClusterID and Member take the place of Listed for a node that knows them. Other members may then come and go.
	ClusterID   uint64
	Member      raftid.StoreID
	LearnersMax int
	// Claim is the data directory's random number.
	Claim uint64
	// SameURLs compares lists of URLs that are spelled differently.
	SameURLs func(a, b []string) bool
}

// Identify checks the applicant's flags against a cluster, with etcd's rules and error texts, and returns its
// identity (N4). If that has a Claim, the cluster must accept the claim before the node runs. Otherwise the node is
// a founder that starts late, and bootstraps like the others.
func (a *Applicant) Identify(d *admissionpb.Description) (datadir.Identity, error) {
	id, err := Described(d)
	if err != nil {
		return id, err
	}
	self, err := a.find(&id)
	if err != nil {
		return id, err
	}
	if self.Started && self.Claim != a.Claim {
		return id, &LostDataError{Member: self.ID, Name: self.Name}
	}
	if err := a.checkCompatible(&id); err != nil {
		return id, err
	}
	founder := id.Terms == a.Terms && slices.ContainsFunc(id.Founders, func(s pdpb.Store) bool { return s.ID == self.ID })
	if id.Table == nil && !founder {
		return id, fmt.Errorf("incompatible with current running cluster: it was started in %s; restore this member from the same snapshot", id.Terms)
	}
	id.StoreID, id.Name, id.Joining = self.ID, a.Name, true
	delete(id.Started, self.ID)
	if !founder || self.Started {
		id.Founders, id.Claim = nil, a.Claim
	}
	return id, nil
}

// CheckCompatible makes the checks of Identify that need no member.
func (a *Applicant) CheckCompatible(d *admissionpb.Description) error {
	id, err := Described(d)
	if err != nil {
		return err
	}
	return a.checkCompatible(&id)
}

func (a *Applicant) checkCompatible(cluster *datadir.Identity) error {
	learners := 0
	for _, m := range Members(cluster) {
		if m.State == pdpb.MemberLearner {
			learners++
		}
	}
	switch {
	case cluster.Format > pdpb.LevelMax:
		return fmt.Errorf("incompatible with current running cluster: it has cluster version %d, and this release supports only %d", cluster.Format, pdpb.LevelMax)
	case cluster.Format < pdpb.LevelMin:
		return fmt.Errorf("incompatible with current running cluster: it has cluster version %d, and this release needs %d; upgrade the cluster first", cluster.Format, pdpb.LevelMin)
	case cluster.Mode != a.Mode:
		return fmt.Errorf("incompatible with current running cluster: it runs in %s mode; set --single-group, or for a standby --standby-of, on all members or on none", cluster.Mode)
	case learners > a.LearnersMax:
		return fmt.Errorf("membership: %w: it has %d, and --max-learners is %d", pdpb.RefusedTooManyLearners, learners, a.LearnersMax)
	}
	return nil
}

// find returns the applicant's member.
func (a *Applicant) find(cluster *datadir.Identity) (pdpb.Member, error) {
	members := Members(cluster)
	i := slices.IndexFunc(members, func(m pdpb.Member) bool { return m.ID == a.Member })
	switch {
	case a.Member == 0:
	case cluster.ClusterID != a.ClusterID:
		return pdpb.Member{}, fmt.Errorf("cluster ID mismatch: a peer URL of cluster %x leads to cluster %x", a.ClusterID, cluster.ClusterID)
	case i >= 0:
		return members[i], nil
	case cluster.Table != nil && cluster.Table.IsRemoved(a.Member):
		return pdpb.Member{}, fmt.Errorf("%w before it had joined; to join again, empty its data directory", ErrRemoved)
	default:
		return pdpb.Member{}, fmt.Errorf("the cluster does not list member %s", a.Member)
	}
	self, err := a.match(members)
	if err == nil {
		return self, nil
	}
	var listed []string
	for _, m := range members {
		listed = append(listed, fmt.Sprintf("{ID:%s Name:%s PeerURLs:%v}", m.ID, m.Name, m.PeerURLs))
	}
	return self, fmt.Errorf(`error validating peerURLs {ClusterID:%x Members:[%s]}: %w; run "etcdctl member add" on this cluster first, and use the --initial-cluster that it prints`, cluster.ClusterID, strings.Join(listed, " "), err)
}

// match pairs each member with an entry of --initial-cluster, and returns the applicant's member.
func (a *Applicant) match(members []pdpb.Member) (self pdpb.Member, err error) {
	if len(members) != len(a.Listed) {
		return self, fmt.Errorf("member count is unequal")
	}
	rest := slices.Clone(a.Listed)
	for _, m := range members {
		urls := slices.Sorted(slices.Values(m.PeerURLs))
		i := slices.IndexFunc(rest, func(s pdpb.Store) bool { return slices.Equal(s.PeerURLs, urls) })
		if i < 0 {
			i = slices.IndexFunc(rest, func(s pdpb.Store) bool { return a.SameURLs(s.PeerURLs, urls) })
		}
		if i < 0 {
			return self, fmt.Errorf("PeerURLs: no match found for existing member (%s, %v)", m.ID, m.PeerURLs)
		}
		if rest[i].Name == a.Name {
			self = m
		}
		rest = slices.Delete(rest, i, i+1)
	}
	return self, nil
}
