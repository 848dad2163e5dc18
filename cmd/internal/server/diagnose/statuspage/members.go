package statuspage

import (
	"cmp"
	"net/url"
	"slices"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin/clustersize"
)

// link leads to the status page of another node.
type link struct {
	Name string `json:"name"`
	URL  string `json:"url"`
}

// otherPages lists the other members that have reported, if a browser can use one of their URLs.
func (s *snapshot) otherPages(self uint64) (links []link) {
	for _, m := range s.Members {
		if m.Id == self || m.Report == nil {
			continue
		}
		urls := m.ClientUrls
		if m.Report.PageUrl != nil {
			urls = []string{*m.Report.PageUrl}
		}
		for _, text := range urls {
			u, err := url.Parse(text)
			if err == nil && (u.Scheme == "http" || u.Scheme == "https") {
				links = append(links, link{s.Name(m.Id), u.JoinPath("status/").String()})
				break
			}
		}
	}
	slices.SortFunc(links, func(a, b link) int { return cmp.Compare(a.Name, b.Name) })
	return links
}

func (s *snapshot) size() *clustersize.Size {
	voters, learners, weights := map[uint64]uint64{}, map[uint64]uint64{}, map[uint64]uint64{}
	for _, g := range s.Regions {
		for _, p := range g.Peers {
			if p.Role == adminpb.Peer_LEARNER {
				learners[p.Store]++
			} else {
				voters[p.Store]++
			}
		}
	}
	for _, load := range s.Scheduler().GetStores() {
		weights[load.Id] = load.Bytes
	}
	var members []clustersize.Member
	for _, m := range s.Members {
		member := clustersize.Member{Voters: voters[m.Id], Learners: learners[m.Id], RegionBytes: weights[m.Id]}
		if storage := m.Report.GetStorage(); storage != nil {
			member.Keys, member.Logical, member.Physical = new(uint64(max(storage.LiveKeys, 0))), &storage.LogicalBytes, storage.PhysicalBytes
		}
		if m.State != "unstarted" {
			members = append(members, member)
		}
	}
	return clustersize.Of(members, uint64(len(s.Regions)))
}
