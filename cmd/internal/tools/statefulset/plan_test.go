package statefulset

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

const clusterID = 7

func peerOf(ordinal int) Address {
	return Address{Scheme: "http", Set: "my-braid", Ordinal: ordinal, Domain: "peers.ns.svc", Port: "2380"}
}

// listOf lists the started members of pods. The member of pod n has the id 100+n.
func listOf(ordinals ...int) *pb.MemberListResponse {
	list := &pb.MemberListResponse{Header: &pb.ResponseHeader{ClusterId: clusterID}}
	for _, n := range ordinals {
		list.Members = append(list.Members, &pb.Member{ID: uint64(100 + n), Name: peerOf(n).Pod(), PeerURLs: []string{peerOf(n).String()},
			ClientURLs: []string{"http://" + peerOf(n).Host() + ":2379"}})
	}
	return list
}

func TestNextStep(t *testing.T) {
	unstarted := listOf(0, 1)
	unstarted.Members[1].Name, unstarted.Members[1].ClientURLs = "", nil
	otherCluster := listOf(0, 1)
	otherCluster.Header.ClusterId++
	oldURLs := []string{"https://" + peerOf(2).Host() + ":2380"}
	for _, tc := range []struct {
		name    string
		ordinal int
		facts   facts
		want    action
		reason  string
	}{
		{"first pod founds", 0, facts{allEmpty: true}, found, ""},
		{"a silent pod may hold data", 0, facts{}, wait, "empty volumes"},
		{"only the first pod founds", 1, facts{allEmpty: true}, wait, "cluster to join"},
		{"interrupted founder", 0, facts{volume: founding}, resume, ""},
		{"interrupted founder beside a cluster", 0, facts{volume: founding, list: otherCluster}, wait, "second cluster"},
		{"etcd's data", 0, facts{volume: foreign}, resume, ""},
		{"etcd's data beside a cluster", 0, facts{volume: foreign, list: otherCluster}, wait, "second cluster"},
		{"restored backup", 0, facts{volume: restored, allEmpty: true}, resume, ""},
		{"restored beside a silent pod", 0, facts{volume: restored}, wait, "empty volumes"},
		{"restored beside a cluster", 0, facts{volume: restored, list: otherCluster}, wait, "second cluster"},
		{"restored on a later pod", 1, facts{volume: restored, allEmpty: true}, wait, "only my-braid-0"},
		{"restored on all founders", 1, facts{volume: restored, founders: 3}, resume, ""},
		{"restored founder starts late", 1, facts{volume: restored, founders: 3, list: unstarted}, resume, ""},
		{"recovered", 2, facts{volume: restored, founders: 1, allEmpty: true}, resume, ""},
		{"recovered beside a silent pod", 2, facts{volume: restored, founders: 1}, wait, "empty volumes"},
		{"recovered beside the old cluster", 2, facts{volume: restored, founders: 1, list: listOf(0, 1, 2)}, wait, "second cluster"},
		{"no room beside former data", 2, facts{list: listOf(0, 1), cramped: "data.removed-66"}, wait, "data.removed-66; enlarge"},
		{"new pod", 2, facts{list: listOf(0, 1)}, enter, ""},
		{"earlier pod is unlisted", 2, facts{list: listOf(0)}, enter, ""},
		{"earlier pod has not started", 2, facts{list: unstarted}, enter, ""},
		{"added by an earlier container", 1, facts{list: unstarted}, remove, ""},
		{"lost volume", 0, facts{list: listOf(0, 1, 2), allEmpty: true}, remove, ""},
		{"restart", 2, facts{volume: member, list: listOf(0, 1, 2)}, resume, ""},
		{"restart without a quorum", 2, facts{volume: member}, resume, ""},
		{"removed before a scale-down", 2, facts{volume: removed, ran: true, list: listOf(0, 1)}, wait, "delete the pod"},
		{"removed unawares", 2, facts{volume: member, ran: true, list: listOf(0, 1), removedIDs: []uint64{102}}, wait, "delete the pod"},
		{"retained volume", 2, facts{volume: removed, list: listOf(0, 1)}, setAside, ""},
		{"removed while down", 2, facts{volume: member, list: listOf(0, 1), removedIDs: []uint64{102}}, setAside, ""},
		{"left over from before a recovery", 2, facts{volume: member, list: listOf(0, 1), removedIDs: []uint64{103}}, wait, "its volume claim"},
		{"retained volume without a cluster", 0, facts{volume: removed, allEmpty: true}, wait, "cluster to join"},
		{"interrupted join", 2, facts{volume: joining, ran: true, list: listOf(0, 1, 2)}, setAside, ""},
		{"another cluster's data is kept", 2, facts{volume: member, list: otherCluster}, wait, "belongs to cluster 7"},
		{"even after its removal", 2, facts{volume: removed, list: otherCluster}, wait, "belongs to cluster 7"},
		{"peer TLS was switched", 2, facts{volume: member, peerURLs: oldURLs}, wait, "member update 66"},
		{"and the member updated", 2, facts{volume: member, peerURLs: oldURLs, list: listOf(0, 1, 2)}, resume, ""},
	} {
		f := tc.facts
		f.peer, f.clusterID, f.memberID = peerOf(tc.ordinal), clusterID, uint64(100+tc.ordinal)
		if f.peerURLs == nil {
			f.peerURLs = []string{f.peer.String()}
		}
		if got := f.next(); got.action != tc.want || !strings.Contains(got.reason, tc.reason) || got.action == remove && got.member != f.memberID {
			t.Errorf("%s: got %+v, want action %d and %q", tc.name, got, tc.want, tc.reason)
		}
	}
}

func TestReadVolume(t *testing.T) {
	gone := &pdpb.Cluster{Version: 1, Level: pdpb.LevelMembership, Replicas: 3, Removed: []raftid.StoreID{1}}
	for _, tc := range []struct {
		file     string
		identity *datadir.Identity
		want     contents
	}{
		{want: empty},
		{file: "lost+found", want: empty},
		{file: datadir.RestoredFile, want: restored},
		{file: datadir.RestoredFile, identity: &datadir.Identity{Joining: true}, want: restored},
		{file: datadir.RestoredFile, identity: &datadir.Identity{}, want: member},
		{file: "member", want: foreign},
		{file: datadir.StateDir, want: foreign},
		{identity: &datadir.Identity{}, want: member},
		{identity: &datadir.Identity{Joining: true}, want: founding},
		{identity: &datadir.Identity{Joining: true, Claim: 1}, want: joining},
		{identity: &datadir.Identity{Table: gone}, want: removed},
	} {
		dir := t.TempDir()
		var err error
		if tc.identity != nil {
			tc.identity.Format, tc.identity.StoreID = pdpb.LevelMembership, 1
			err = datadir.WriteIdentity(dir, *tc.identity)
		} else if tc.file == "" {
			dir = filepath.Join(dir, "missing")
		}
		if err == nil && tc.file != "" {
			err = os.WriteFile(filepath.Join(dir, tc.file), []byte(`{"Format": 1, "ID": 1, "Revision": 1, "Settings": "AA=="}`), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		var f facts
		if err := f.readVolume(dir); err != nil || f.volume != tc.want {
			t.Errorf("%q, %+v: got %d, %v; want %d", tc.file, tc.identity, f.volume, err, tc.want)
		}
	}
}

func TestWaitingPodIsAliveAndUnready(t *testing.T) {
	h := &waitingHandler{host: peerOf(1).Host()}
	for _, isEmpty := range []bool{false, true} {
		h.empty.Store(isEmpty)
		for path, ok := range map[string]bool{"/livez": true, "/readyz": false, emptyPath: isEmpty} {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if (w.Code == 200) != ok {
				t.Errorf("empty=%t: %s returned %d %q", isEmpty, path, w.Code, w.Body)
			}
		}
	}
}

func TestOnlyThePodItselfReportsAnEmptyVolume(t *testing.T) {
	namesake := peerOf(1)
	namesake.Domain = "peers.other.svc"
	h := &waitingHandler{host: peerOf(1).Host()}
	h.empty.Store(true)
	for pod, ok := range map[Address]bool{peerOf(1): true, peerOf(2): false, namesake: false} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", emptyPath, nil))
		if err := checkEmptyResponse(pod, w.Result()); (err == nil) != ok {
			t.Errorf("%s: %v", pod, err)
		}
	}
}

func TestAddresses(t *testing.T) {
	if got, err := ParseAddress(peerOf(12).String()); err != nil || got != peerOf(12) {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, bad := range []string{"", "127.0.0.1:2379", "http://braid:2379", "http://braid-0:2379", "http://braid-01.svc:2379", "http://braid-0.svc"} {
		if _, err := ParseAddress(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	list := listOf(0, 1)
	if list.Header.MemberId = 100; !sentBy(peerOf(0), list) || sentBy(peerOf(1), list) {
		t.Error("the sender of a member list is not recognized")
	}
}

func TestOrderOfRemoval(t *testing.T) {
	list := listOf(0, 1, 2, 3, 4, 5, 10)
	list.Members = append(list.Members, &pb.Member{ID: 1, PeerURLs: []string{"http://my-braid-9.peers.other.svc:2380"}})
	var stores []*adminpb.StoreStatus
	for _, m := range list.Members {
		stores = append(stores, &adminpb.StoreStatus{Id: m.ID, Alive: m.ID != 101 && m.ID != 104})
	}
	stores[3].State = stateLeaving
	surplus := surplusMembers(peerOf(0), 3, list.Members)
	var order []string
	for s := firstToRemove(surplus, stores); s != nil; s = firstToRemove(surplus, stores) {
		order = append(order, strconv.Itoa(surplus[s.Id]))
		delete(surplus, s.Id)
	}
	if got := strings.Join(order, " "); got != "4 3 10 5" {
		t.Errorf("pods are removed in the order %s", got)
	}
}
