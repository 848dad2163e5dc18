package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/server/admin/clustersize"
	"braid/cmd/internal/server/admin/copying"
	"braid/cmd/internal/tools/reshape"
	"braid/internal/raftid"
)

func storeCommand() *cobra.Command {
	var f clientFlags
	list := &cobra.Command{Use: "list", Short: "list the stores, their replicas, and unfinished moves", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
				st, err := c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
				if err != nil {
					return err
				}
				slices.SortStableFunc(st.Stores, func(a, b *adminpb.StoreStatus) int { return cmp.Compare(a.Name, b.Name) })
				if f.output == "json" {
					return printStoresJSON(cmd.OutOrStdout(), st)
				}
				return printStores(cmd.OutOrStdout(), st)
			})
		}}
	var undo, noWait bool
	drain := &cobra.Command{Use: "drain STORE", Short: "move all region replicas off a store (name or id)", Args: exactArgs(1),
		Long: "Move all region replicas off a store (name or id), and show the progress. The store remains a\n" +
			"member and serves clients. The cluster finishes the drain even if this command is interrupted;\n" +
			"run it again to wait again.",
		RunE: func(cmd *cobra.Command, args []string) error {
			return drainStore(cmd, &f, args[0], !undo, !undo && !noWait)
		}}
	drain.Flags().BoolVar(&undo, "undo", false, "stop draining and let the store take replicas again; none move back")
	drain.Flags().BoolVar(&noWait, "no-wait", false, "return once the drain has started")
	cmd := group("store", "list, check, drain, replace and remove stores", list, okToStopCommand(&f), waitReadyCommand(&f), drain, replaceStoreCommand(&f), removeStoresCommand(&f))
	f.register(cmd)
	return cmd
}

func drainStore(cmd *cobra.Command, f *clientFlags, name string, drain, wait bool) error {
	var id uint64
	var last *adminpb.ClusterStatusResponse
	if err := f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) (err error) {
		if id, err = storeID(pd, name); err != nil {
			return err
		}
		if _, err := c.DrainStore(ctx, &adminpb.DrainStoreRequest{Store: id, Undo: !drain}); err != nil {
			return err
		}
		last, err = c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		return err
	}); err != nil {
		return err
	}
	if wait {
		if err := f.follow(cmd, &operation{name: "drain", cancel: "braid store drain " + name + " --undo", since: last.TableVersion,
			progress: func(_ context.Context, _ adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (string, error) {
				last = st
				return drainProgress(st, id), nil
			}}); err != nil {
			return err
		}
	}
	s := reshape.StatusOf(last, id)
	switch {
	case s == nil:
		return fmt.Errorf("store %s was removed from the cluster", name)
	case wait && s.State != admin.StateDrained:
		return fmt.Errorf("the drain of %s was canceled; its state is %s", name, s.State)
	}
	line := fmt.Sprintf("store %s: %s, %d region replica(s)", name, s.State, s.Replicas)
	if s.State == admin.StateDrained && s.PdRole != "" {
		line += "; it stays in the placement group, because no other member can take its place"
	}
	return f.printOutcome(cmd, storeToJSON(s), line+"\n")
}

func drainProgress(st *adminpb.ClusterStatusResponse, id uint64) string {
	s, n := reshape.StatusOf(st, id), statusNames(st)
	if s.GetState() != admin.StateDraining {
		return ""
	}
	line := fmt.Sprintf("store %s: %d region replica(s) left", n.of(id), s.Replicas)
	if s.Replicas == 0 {
		line = fmt.Sprintf("store %s: leaving the placement group", n.of(id))
	}
	return line + firstWait(st) + copyProgress(st)
}

// copyProgress is the end of a progress line, or "" if nothing is known to be left.
func copyProgress(st *adminpb.ClusterStatusResponse) string {
	if !copying.Unfinished(st.Progress) {
		return ""
	}
	return "; " + copying.From(st.Progress).Summary
}

// firstWait is the end of a progress line, or "" if no group waits.
func firstWait(st *adminpb.ClusterStatusResponse) string {
	if len(st.Waits) == 0 {
		return ""
	}
	return fmt.Sprintf("; %s: %s", groupName(st.Waits[0].Group), waitReason(st.Waits[0], statusNames(st)))
}

func statusNames(st *adminpb.ClusterStatusResponse) storeNames {
	n := storeNames{}
	for _, s := range st.Stores {
		n[s.Id] = s.Name
	}
	return n
}

func groupName(id uint64) string {
	if id == uint64(raftid.PDGroup) {
		return "placement group"
	}
	return fmt.Sprintf("region %d", id)
}

func waitReason(w *adminpb.Wait, n storeNames) string {
	if w.Store == 0 {
		return w.Reason
	}
	return fmt.Sprintf("%s (%s)", w.Reason, n.of(w.Store))
}

// listedMax is how many moves or waits are listed one by one.
const listedMax = 10

const incomingHeader = " COPIES-LEFT BYTES-LEFT"

func incomingColumns(b *adminpb.Backlog) []string {
	if b == nil {
		return []string{"-", "-"}
	}
	return []string{fmt.Sprint(b.Copies), humanize.IBytes(b.Bytes)}
}

// waitLines has a line for each group that waits, or for each cause if many do.
func waitLines(st *adminpb.ClusterStatusResponse, n storeNames) (text string) {
	if len(st.Waits) > listedMax && len(st.WaitCounts) > 0 {
		for _, c := range st.WaitCounts {
			text += fmt.Sprintf("%d group(s): %s\n", c.Groups, waitReason(&adminpb.Wait{Store: c.Store, Reason: c.Reason}, n))
		}
		return text
	}
	for _, wait := range st.Waits {
		text += fmt.Sprintf("%s: %s\n", groupName(wait.Group), waitReason(wait, n))
	}
	return text
}

func printStores(w io.Writer, st *adminpb.ClusterStatusResponse) error {
	header := "STORE NAME STATE ALIVE REPLICAS LEARNERS LEADERS PD"
	sized := slices.ContainsFunc(st.Stores, func(s *adminpb.StoreStatus) bool { return s.Disk != nil })
	if sized {
		header += " LOGICAL PHYSICAL AVAILABLE"
	}
	if st.Progress != nil {
		header += incomingHeader
	}
	zoned := slices.ContainsFunc(st.Stores, func(s *adminpb.StoreStatus) bool { return s.Zone != "" })
	if zoned {
		header += " ZONE"
	}
	var rows [][]string
	for _, s := range st.Stores {
		row := []string{fmt.Sprintf("%x", s.Id), cmp.Or(s.Name, "-"), s.State, fmt.Sprint(s.Alive),
			fmt.Sprint(s.Replicas), fmt.Sprint(s.Learners), fmt.Sprint(s.Leaders), cmp.Or(s.PdRole, "-")}
		if d := s.Disk; d != nil {
			row = append(row, humanize.IBytes(d.LogicalBytes), humanize.IBytes(d.PhysicalBytes), humanize.IBytes(d.AvailableBytes))
		} else if sized {
			row = append(row, "-", "-", "-")
		}
		if st.Progress != nil {
			row = append(row, incomingColumns(s.Incoming)...)
		}
		if zoned {
			row = append(row, cmp.Or(s.Zone, "-"))
		}
		rows = append(rows, row)
	}
	if err := table(w, header, rows); err != nil {
		return err
	}
	setting := fmt.Sprintf("up to %d replicas per region", st.RegionReplicas)
	if st.RegionReplicas == 0 {
		setting = "members and replicas cannot change until it is raised"
	} else if st.SingleGroup {
		setting = "single group with a replica on every member"
	}
	text, n := fmt.Sprintf("\ncluster version %d; %s\n", st.ClusterVersion, setting), statusNames(st)
	if size := clustersize.FromStatus(st); size != nil {
		text += size.Line()
	}
	for _, s := range st.Stores {
		if s.Unfit {
			text += n.of(s.Id) + " is a last choice for leadership; its log says why\n"
		}
	}
	text += copying.Line(st.Progress)
	for _, m := range st.Moves[:min(len(st.Moves), listedMax)] {
		text += fmt.Sprintf("%s: moving from %s to %s: %s\n", groupName(m.Region), n.of(m.FromStore), n.of(m.ToStore), moveProgress(m))
	}
	if more := len(st.Moves) - listedMax; more > 0 {
		text += fmt.Sprintf("and %d more move(s)\n", more)
	}
	for _, m := range st.Merges {
		text += mergeProgress(m) + "\n"
	}
	text += waitLines(st, n)
	if line := resizeProgress(st.VoterCounts); line != "" {
		text += line + "\n"
	}
	_, err := io.WriteString(w, text)
	return err
}

type storeJSON struct {
	memberJSON
	State      string            `json:"state"`
	Alive      bool              `json:"alive"`
	Replicas   uint64            `json:"replicas"`
	Learners   uint64            `json:"learners"`
	Leaders    uint64            `json:"leaders"`
	PDRole     string            `json:"pdRole"`
	Disk       *storeDiskJSON    `json:"disk,omitempty"`
	Incoming   *copying.Incoming `json:"incoming,omitempty"`
	LastChoice bool              `json:"unfit,omitempty"`
	Zone       string            `json:"zone,omitempty"`
}

type storeDiskJSON struct {
	LogicalBytes   uint64 `json:"logicalBytes"`
	PhysicalBytes  uint64 `json:"physicalBytes"`
	AvailableBytes uint64 `json:"availableBytes"`
}

func storeToJSON(s *adminpb.StoreStatus) storeJSON {
	var disk *storeDiskJSON
	if d := s.Disk; d != nil {
		disk = &storeDiskJSON{d.LogicalBytes, d.PhysicalBytes, d.AvailableBytes}
	}
	return storeJSON{newMemberJSON(s.Id, s.Name), s.State, s.Alive, s.Replicas, s.Learners, s.Leaders, s.PdRole, disk, copying.IncomingFrom(s.Incoming), s.Unfit, s.Zone}
}

// printStoresJSON prints ids as numbers, like the other commands and unlike protojson.
func printStoresJSON(w io.Writer, st *adminpb.ClusterStatusResponse) error {
	type merge struct {
		Left   uint64 `json:"left"`
		Right  uint64 `json:"right"`
		Phase  string `json:"phase"`
		Aborts uint32 `json:"aborts"`
	}
	type move struct {
		Region uint64 `json:"region"`
		fromToJSON
		Phase         string `json:"phase"`
		SnapshotBytes uint64 `json:"snapshotBytes"`
		Lag           uint64 `json:"lag"`
	}
	type wait struct {
		Group uint64 `json:"group"`
		onStoreJSON
		Reason string `json:"reason"`
	}
	n := statusNames(st)
	out := struct {
		ClusterVersion uint32            `json:"clusterVersion"`
		RegionReplicas uint32            `json:"regionReplicas"`
		Stores         []storeJSON       `json:"stores"`
		Moves          []move            `json:"moves"`
		Merges         []merge           `json:"merges"`
		Waits          []wait            `json:"waits"`
		Resizing       uint64            `json:"regionsResizing"`
		Copying        *copying.Progress `json:"copying,omitempty"`
		Size           *clustersize.Size `json:"size,omitempty"`
	}{st.ClusterVersion, st.RegionReplicas, []storeJSON{}, []move{}, []merge{}, []wait{}, st.VoterCounts.GetRegionsResizing(), copying.From(st.Progress), clustersize.FromStatus(st)}
	for _, s := range st.Stores {
		out.Stores = append(out.Stores, storeToJSON(s))
	}
	for _, m := range st.Merges {
		out.Merges = append(out.Merges, merge{m.Left, m.Right, m.Phase, m.Aborts})
	}
	for _, m := range st.Moves {
		out.Moves = append(out.Moves, move{m.Region, n.fromTo(m.FromStore, m.ToStore), m.Phase, m.SnapshotBytes, m.Lag})
	}
	for _, x := range st.Waits {
		out.Waits = append(out.Waits, wait{x.Group, n.on(x.Store), x.Reason})
	}
	return printJSON(w, out)
}
