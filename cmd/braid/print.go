package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/pdpb"
)

// storeNames maps store ids to names.
type storeNames map[uint64]string

func names(pd *adminpb.PDStatusResponse) storeNames {
	m := storeNames{}
	for _, s := range pd.Stores {
		m[s.Id] = s.Name
	}
	return m
}

// of is the name of a store, its id when it has none, "-" for no store.
func (m storeNames) of(id uint64) string {
	return cmp.Or(m[id], hexID(id), "-")
}

// keyWidthMax bounds a key in a table; JSON has the whole key.
const keyWidthMax = 40

func printKey(k []byte, none string) string {
	if len(k) == 0 {
		return none
	}
	s := fmt.Sprintf("%q", k)
	if len(s) > keyWidthMax {
		s = s[:keyWidthMax-3] + "..."
	}
	return s
}

// keyField is printKey without spaces, so that a script can split a row at them.
func keyField(k []byte, none string) string {
	return strings.ReplaceAll(printKey(k, none), " ", `\x20`)
}

// sizeField is a size in one field.
func sizeField(n uint64) string { return strings.ReplaceAll(humanize.IBytes(n), " ", "") }

// table prints rows under a heading, aligned.
func table(w io.Writer, heading string, rows [][]string) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, strings.ReplaceAll(heading, " ", "\t"))
	for _, r := range rows {
		fmt.Fprintln(tw, strings.Join(r, "\t"))
	}
	return tw.Flush()
}

func printRegions(w io.Writer, format string, rs []*adminpb.Region, n storeNames) error {
	if format == "json" {
		type peer struct {
			Replica uint64 `json:"replica"`
			onStoreJSON
			Role string `json:"role"`
		}
		type region struct {
			ID          uint64 `json:"id"`
			Start       []byte `json:"startKey"`
			End         []byte `json:"endKey"` // null: no upper bound
			Epoch       uint64 `json:"epoch"`
			Incarnation uint32 `json:"incarnation"`
			Peers       []peer `json:"peers"`
			leaderJSON
			Term          uint64 `json:"term"`
			AppliedIndex  uint64 `json:"appliedIndex"`
			Revision      int64  `json:"revision"`
			ItemsRetained uint64 `json:"itemsRetained"`
			DiskBytes     uint64 `json:"diskBytes"`
			ComparedAt    string `json:"comparedAt,omitempty"`
		}
		out := make([]region, len(rs))
		for i, r := range rs {
			peers := make([]peer, len(r.Peers))
			for j, p := range r.Peers {
				peers[j] = peer{p.Replica, n.on(p.Store), pdpb.Role(p.Role).String()}
			}
			out[i] = region{r.Id, r.StartKey, r.EndKey, r.Epoch, r.Incarnation, peers, n.leader(r.LeaderStore), r.Term, r.AppliedIndex, r.Revision, r.ItemsRetained, r.DiskBytes, comparedAt(r)}
		}
		return printJSON(w, struct {
			Regions []region `json:"regions"`
		}{out})
	}
	rows := make([][]string, len(rs))
	for i, r := range rs {
		// Without a local replica or a response from the leader, the endpoint knows only the descriptor.
		local := func(value string) string {
			if r.Term == 0 && r.AppliedIndex == 0 {
				return "-"
			}
			return value
		}
		rows[i] = []string{fmt.Sprint(r.Id), keyField(r.StartKey, "(first)"), keyField(r.EndKey, "(end)"), n.of(r.LeaderStore), peerList(r.Peers, n),
			local(sizeField(r.DiskBytes)), fmt.Sprint(r.Epoch), local(fmt.Sprint(r.Term)), local(fmt.Sprint(r.AppliedIndex)), local(fmt.Sprint(r.Revision)), local(fmt.Sprint(r.ItemsRetained)),
			local(cmp.Or(comparedAt(r), "never"))}
	}
	return table(w, "REGION START END LEADER REPLICAS SIZE EPOCH TERM APPLIED REVISION RETAINED COMPARED", rows)
}

func comparedAt(r *adminpb.Region) string {
	if r.ComparedAt == 0 {
		return ""
	}
	return time.Unix(r.ComparedAt, 0).UTC().Format(time.RFC3339)
}

// peerList names the stores of replicas, with every role other than voter.
func peerList(peers []*adminpb.Peer, n storeNames) string {
	list := make([]string, len(peers))
	for i, p := range peers {
		list[i] = n.of(p.Store)
		if p.Role != adminpb.Peer_VOTER {
			list[i] += "(" + pdpb.Role(p.Role).String() + ")"
		}
	}
	return strings.Join(list, ",")
}

func printPD(w io.Writer, format string, pd *adminpb.PDStatusResponse) error {
	n := names(pd)
	if format == "json" {
		type store struct {
			memberJSON
			PeerURLs   []string `json:"peerURLs"`
			ClientURLs []string `json:"clientURLs"`
			PDVoter    bool     `json:"pdVoter"`
			Alive      bool     `json:"alive"`
		}
		stores := make([]store, len(pd.Stores))
		for i, s := range pd.Stores {
			stores[i] = store{newMemberJSON(s.Id, s.Name), s.PeerUrls, s.ClientUrls, s.PdVoter, s.Alive}
		}
		return printJSON(w, struct {
			ClusterID    uint64 `json:"clusterID"`
			ClusterIDHex string `json:"clusterIDHex"`
			Mode         string `json:"mode"`
			leaderJSON
			Term            uint64  `json:"term"`
			AppliedIndex    uint64  `json:"appliedIndex"`
			Cut             uint64  `json:"cut"`
			Revision        int64   `json:"revision"`
			CompactRevision int64   `json:"compactRevision"`
			Fence           uint64  `json:"fence"`
			Regions         uint64  `json:"regions"`
			ItemsRetained   uint64  `json:"itemsRetained"`
			Stores          []store `json:"stores"`
		}{pd.ClusterId, hexID(pd.ClusterId), pd.Mode, n.leader(pd.LeaderStore), pd.Term, pd.AppliedIndex, pd.Cut, pd.Revision, pd.CompactRevision, pd.Fence, pd.Regions, pd.ItemsRetained, stores})
	}
	if err := table(w, "CLUSTER MODE LEADER TERM APPLIED CUT REVISION COMPACTED FENCE REGIONS RETAINED", [][]string{{
		fmt.Sprintf("%x", pd.ClusterId), pd.Mode, n.of(pd.LeaderStore), fmt.Sprint(pd.Term), fmt.Sprint(pd.AppliedIndex), fmt.Sprint(pd.Cut),
		fmt.Sprint(pd.Revision), fmt.Sprint(pd.CompactRevision), fmt.Sprint(pd.Fence), fmt.Sprint(pd.Regions), fmt.Sprint(pd.ItemsRetained)}}); err != nil {
		return err
	}
	fmt.Fprintln(w)
	rows := make([][]string, len(pd.Stores))
	for i, s := range pd.Stores {
		rows[i] = []string{fmt.Sprintf("%x", s.Id), s.Name, fmt.Sprint(s.Alive), fmt.Sprint(s.PdVoter), strings.Join(s.PeerUrls, ","), strings.Join(s.ClientUrls, ",")}
	}
	return table(w, "STORE NAME ALIVE PD-VOTER PEER-URLS CLIENT-URLS", rows)
}
