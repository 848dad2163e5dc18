package cluster

import (
	"context"
	"path/filepath"

	"braid/cmd/internal/base/config"
)

// Status is the JSON output of the cluster commands.
type Status struct {
	Endpoints string       `json:"endpoints"` // for ETCDCTL_ENDPOINTS
	Nodes     []NodeStatus `json:"nodes"`
}

// NodeStatus is one node's part of a Status.
type NodeStatus struct {
	Name      string `json:"name"`
	PID       int    `json:"pid,omitempty"`
	ClientURL string `json:"clientURL"`
	PeerURL   string `json:"peerURL"`
	Log       string `json:"log"`
	State     string `json:"state"`             // ready, not ready, stopped or exited
	Problem   string `json:"problem,omitempty"` // why it is not ready
	Pending   string `json:"pending,omitempty"` // an unfinished add or remove
}

// Status asks each running node of the cluster in dir whether it is ready.
func (s *State) Status(ctx context.Context, dir string) Status {
	status := Status{Endpoints: s.Endpoints()}
	for _, n := range s.Nodes {
		out := NodeStatus{Name: n.Name, ClientURL: n.Client, PeerURL: n.Peer, Log: filepath.Join(dir, n.Log), State: "stopped", Pending: n.Pending}
		if n.Process.Alive() {
			out.PID, out.State = n.Process.PID, "ready"
			if err := Ready(ctx, n.Client); err != nil {
				out.State, out.Problem = "not ready", config.OneLine(err)
			}
		} else if n.Process.PID != 0 {
			out.State = "exited"
		}
		status.Nodes = append(status.Nodes, out)
	}
	return status
}
