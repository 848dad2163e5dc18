package members

import (
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

const (
	// callTimeout bounds a request to a group's leader, which may wait an election timeout for a silent replica.
	callTimeout = 3 * time.Second
	// splitTimeout bounds the split of a region into all its parts.
	splitTimeout = 30 * time.Second
)

// The scheduler repeats a request that is refused.
var schedulerLimit = &peercall.Limit{Name: "scheduler", Max: 64}

var (
	changePeersCall = peercall.Method[pdpb.PeerChange, peercall.None]{
		ID: rpcid.ChangePeers, Timeout: callTimeout,
		Request:  peercall.Binary(func(b []byte, c pdpb.PeerChange) []byte { return c.Append(b) }, (*pdpb.Dec).PeerChange),
		Response: peercall.Empty(),
	}
	reportPeersCall = peercall.Method[[]raftid.GroupID, []pdpb.GroupReport]{
		ID: rpcid.ReportPeers, Timeout: callTimeout,
		Request:  peercall.Binary(pdpb.AppendReportRequest, (*pdpb.Dec).ReportRequest),
		Response: peercall.Binary(pdpb.AppendGroupReports, (*pdpb.Dec).GroupReports),
	}
	storeStatsCall = peercall.Method[*statspb.StatsRequest, *statspb.StoreStats]{
		ID: rpcid.StoreStats, Timeout: callTimeout, Limit: schedulerLimit,
		Request: peercall.Proto[statspb.StatsRequest](), Response: peercall.Proto[statspb.StoreStats](),
	}
	autoSplitCall = peercall.Method[*statspb.SplitRequest, *statspb.SplitResponse]{
		ID: rpcid.AutoSplit, Timeout: splitTimeout, Limit: schedulerLimit,
		Request: peercall.Proto[statspb.SplitRequest](), Response: peercall.Proto[statspb.SplitResponse](),
	}
	schedulerStatusCall = peercall.Method[*adminpb.SchedulerStatusRequest, *adminpb.SchedulerStatusResponse]{
		ID: rpcid.SchedulerStatus, Limit: schedulerLimit,
		Request: peercall.Proto[adminpb.SchedulerStatusRequest](), Response: peercall.Proto[adminpb.SchedulerStatusResponse](),
	}
	explainRegionCall = peercall.Method[*adminpb.ExplainRegionRequest, *adminpb.ExplainRegionResponse]{
		ID: rpcid.ExplainRegion, Limit: schedulerLimit,
		Request: peercall.Proto[adminpb.ExplainRegionRequest](), Response: peercall.Proto[adminpb.ExplainRegionResponse](),
	}
	holdRegionCall = peercall.Method[*adminpb.HoldRegionRequest, *adminpb.HoldRegionResponse]{
		ID: rpcid.HoldRegion, Limit: schedulerLimit,
		Request: peercall.Proto[adminpb.HoldRegionRequest](), Response: peercall.Proto[adminpb.HoldRegionResponse](),
	}
	replicaRoomCall = peercall.Method[*adminpb.ReplicaRoomRequest, *adminpb.ReplicaRoomResponse]{
		ID: rpcid.ReplicaRoom, Limit: schedulerLimit,
		Request: peercall.Proto[adminpb.ReplicaRoomRequest](), Response: peercall.Proto[adminpb.ReplicaRoomResponse](),
	}
)
