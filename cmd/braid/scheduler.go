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
	"braid/cmd/internal/server/admin/copying"
)

func schedulerCommand() *cobra.Command {
	var f clientFlags
	setPaused := func(pause bool) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, _ []string) error {
			return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
				if _, err := c.PauseScheduler(ctx, &adminpb.PauseSchedulerRequest{Resume: !pause}); err != nil {
					return err
				}
				return f.printOutcome(cmd, map[string]bool{"paused": pause}, schedulerState(pause)+"\n")
			})
		}
	}
	cmd := group("scheduler", "show, pause and resume automatic placement, and set the number of replicas",
		&cobra.Command{Use: "status", Short: "show the stores' size and load, and hot spots", Args: exactArgs(0), RunE: withSchedulerStatus(&f, printScheduler),
			Long: "Show the stores' size and load, and hot spots. UTILIZATION is the resource that a store has used most over the\n" +
				"last five seconds: cpu, disk, link, or the worker of its busiest region. Load is a reason to move or split\n" +
				"regions only while a store is under PRESSURE, which begins at 60% and ends below 45%."},
		&cobra.Command{Use: "pause", Short: "start no repair, split, merge or balancing until resumed", Args: exactArgs(0), RunE: setPaused(true),
			Long: "Start no repair, split, merge or balancing until resumed, also after restarts. Running operators\n" +
				"finish. Membership changes, drains and manual requests are still carried out."},
		&cobra.Command{Use: "resume", Short: "undo pause", Args: exactArgs(0), RunE: setPaused(false)},
		setReplicasCommand(&f))
	f.register(cmd)
	return cmd
}

func operatorCommand() *cobra.Command {
	var f clientFlags
	var all bool
	list := &cobra.Command{Use: "list", Short: "list the running moves, leadership transfers, splits and merges", Args: exactArgs(0),
		RunE: withSchedulerStatus(&f, func(w io.Writer, format string, st *adminpb.SchedulerStatusResponse, n storeNames) error {
			st.Operators = slices.DeleteFunc(st.Operators, func(o *adminpb.Operator) bool { return !all && o.Result != "" })
			return printOperators(w, format, st, n)
		})}
	list.Flags().BoolVar(&all, "all", false, "include the most recently finished ones")
	cmd := group("operator", "see what the scheduler is changing", list)
	f.register(cmd)
	return cmd
}

func withSchedulerStatus(f *clientFlags, show func(io.Writer, string, *adminpb.SchedulerStatusResponse, storeNames) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		return f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) error {
			st, err := c.SchedulerStatus(ctx, &adminpb.SchedulerStatusRequest{})
			if err != nil {
				return err
			}
			return show(cmd.OutOrStdout(), f.output, st, names(pd))
		})
	}
}

func schedulerState(paused bool) string {
	if paused {
		return "the scheduler is paused; lost replicas are not replaced"
	}
	return "the scheduler is running"
}

func printOperators(w io.Writer, format string, st *adminpb.SchedulerStatusResponse, n storeNames) error {
	type operator struct {
		Kind   string `json:"kind"`
		Region uint64 `json:"region"`
		fromToJSON
		Right   uint64  `json:"rightRegion"`
		Reason  string  `json:"reason"`
		Age     float64 `json:"ageSeconds"`
		Result  string  `json:"result"`
		Waiting string  `json:"waiting"`
	}
	out := struct {
		Paused    bool       `json:"paused"`
		Started   uint64     `json:"started"`
		Operators []operator `json:"operators"`
	}{st.Paused, st.OperatorsStarted, []operator{}}
	var rows [][]string
	for _, o := range st.Operators {
		out.Operators = append(out.Operators, operator{o.Kind, o.Region, n.fromTo(o.FromStore, o.ToStore), o.RightRegion, o.Reason, o.AgeSeconds, o.Result, o.Waiting})
		change, age := "-", "-"
		if o.ToStore != 0 {
			change = n.of(o.FromStore) + " to " + n.of(o.ToStore)
		} else if o.RightRegion != 0 {
			change = "with " + groupName(o.RightRegion)
		}
		if o.AgeSeconds > 0 {
			age = fmt.Sprintf("%.0fs", o.AgeSeconds)
		}
		rows = append(rows, []string{groupName(o.Region), o.Kind, change, o.Reason, age, cmp.Or(o.Result, o.Waiting, "running")})
	}
	if format == "json" {
		return printJSON(w, out)
	}
	if err := table(w, "GROUP KIND CHANGE REASON AGE STATE", rows); err != nil {
		return err
	}
	return printSchedulerSummary(w, st)
}

type utilization struct {
	CPU           float64 `json:"cpu"`
	Disk          float64 `json:"disk"`
	Link          float64 `json:"link"`
	Worker        float64 `json:"worker"`
	UnderPressure bool    `json:"underPressure"`
}

func utilizationFrom(u *adminpb.Utilization) *utilization {
	if u == nil {
		return nil
	}
	return &utilization{u.Cpu, u.Disk, u.Link, u.Worker, u.UnderPressure}
}

// columns names the resource that is used most. u is nil if it is unknown.
func (u *utilization) columns() []string {
	if u == nil {
		return []string{"-", "-"}
	}
	names, shares := []string{"cpu", "disk", "link", "worker"}, []float64{u.CPU, u.Disk, u.Link, u.Worker}
	most := slices.Max(shares)
	return []string{fmt.Sprintf("%s:%.0f%%", names[slices.Index(shares, most)], 100*most), fmt.Sprint(u.UnderPressure)}
}

func printScheduler(w io.Writer, format string, st *adminpb.SchedulerStatusResponse, n storeNames) error {
	type store struct {
		memberJSON
		Zone        string            `json:"zone"`
		State       string            `json:"state"`
		DiskShare   float64           `json:"diskShare"`
		Bytes       uint64            `json:"bytes"`
		Leaders     uint64            `json:"leaders"`
		ReplicaLoad float64           `json:"replicaLoad"`
		LeaderLoad  float64           `json:"leaderLoad"`
		Incoming    *copying.Incoming `json:"incoming,omitempty"`
		ClientLoad  *float64          `json:"clientLoad,omitempty"`
		Utilization *utilization      `json:"utilization,omitempty"`
	}
	type hotSpot struct {
		Region uint64  `json:"region"`
		Reason string  `json:"reason"`
		Key    []byte  `json:"key"`
		Load   float64 `json:"load"`
	}
	out := struct {
		Paused         bool              `json:"paused"`
		Stores         []store           `json:"stores"`
		HotSpots       []hotSpot         `json:"hotSpots"`
		RegionReplicas uint32            `json:"regionReplicas"`
		Copying        *copying.Progress `json:"copying,omitempty"`
	}{st.Paused, []store{}, []hotSpot{}, st.RegionReplicas, copying.From(st.Progress)}
	var rows [][]string
	slices.SortStableFunc(st.Stores, func(a, b *adminpb.StoreLoad) int { return cmp.Compare(n.of(a.Id), n.of(b.Id)) })
	for _, s := range st.Stores {
		used := utilizationFrom(s.Utilization)
		out.Stores = append(out.Stores, store{newMemberJSON(s.Id, n[s.Id]), s.Zone, s.State, s.DiskShare, s.Bytes, s.Leaders, s.ReplicaLoad, s.LeaderLoad,
			copying.IncomingFrom(s.Incoming), s.ClientLoad, used})
		disk := "-"
		if s.DiskShare > 0 {
			disk = fmt.Sprintf("%.0f%%", 100*s.DiskShare)
		}
		row := []string{n.of(s.Id), cmp.Or(s.Zone, "-"), s.State, disk, humanize.IBytes(s.Bytes),
			fmt.Sprint(s.Leaders), fmt.Sprintf("%.0f/s", s.ReplicaLoad), fmt.Sprintf("%.0f/s", s.LeaderLoad)}
		if st.Progress != nil {
			row = append(row, incomingColumns(s.Incoming)...)
		}
		clients := "-"
		if s.ClientLoad != nil {
			clients = fmt.Sprintf("%.0f/s", *s.ClientLoad)
		}
		rows = append(rows, slices.Concat(row, []string{clients}, used.columns()))
	}
	for _, h := range st.HotSpots {
		out.HotSpots = append(out.HotSpots, hotSpot{h.Region, h.Reason, h.Key, h.Load})
	}
	if format == "json" {
		return printJSON(w, out)
	}
	header := "STORE ZONE STATE DISK SIZE LEADERS REPLICA-LOAD LEADER-LOAD"
	if st.Progress != nil {
		header += incomingHeader
	}
	if err := table(w, header+" CLIENT-LOAD UTILIZATION PRESSURE", rows); err != nil {
		return err
	}
	return printSchedulerSummary(w, st)
}

func printSchedulerSummary(w io.Writer, st *adminpb.SchedulerStatusResponse) error {
	text := "\n" + schedulerState(st.Paused) + "\n"
	if st.RegionReplicas > 0 {
		text += fmt.Sprintf("up to %d replicas per region\n", st.RegionReplicas)
	}
	text += copying.Line(st.Progress)
	for _, h := range st.HotSpots {
		text += fmt.Sprintf("region %d serves %.0f requests/s and is not split because of %s", h.Region, h.Load, h.Reason)
		if len(h.Key) > 0 {
			text += ": " + printKey(h.Key, "")
		}
		text += "\n"
	}
	_, err := io.WriteString(w, text)
	return err
}
