// Package cluster runs a cluster of several nodes on one machine, for trying things out: each node
// is an ordinary process of a given binary with a data directory and two ports of its own, all
// described by a state file in the cluster's directory.
//
// The state file is the only memory: `start` writes it before the first process is started,
// `status` and `stop` read it, and `start` on a stopped cluster brings the same nodes up again.
// A process is signalled only after its identity (process id and the moment it was started) has
// been compared with the state file, so that a recycled process id is never hit.
package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/tools/launch"
)

// DefaultDir is where a cluster lies when nothing else is said.
const DefaultDir = "braid-cluster"

const (
	stateFile   = "cluster.json"
	stateFormat = 1
	urlFormat   = "http://127.0.0.1:%d"

	// NodesMax bounds a local cluster; more of them would only compete for the same disk.
	NodesMax = 30
)

// Node is one process of the cluster.
type Node struct {
	Name    string `json:"name"`
	Client  string `json:"client_url"`
	Peer    string `json:"peer_url"`
	DataDir string `json:"data_dir"` // relative to the cluster's directory
	Log     string `json:"log"`      // likewise
	Process Handle `json:"process"`  // zero when it is stopped
	// Join is the --initial-cluster of a node that was added to the running cluster.
	Join string `json:"join,omitempty"`
	// Pending is "add" or "remove" while that command has not finished for this node.
	Pending string `json:"pending,omitempty"`
}

// newNode describes the i-th node that a cluster ever had, from 0.
func newNode(i, basePort int) Node {
	name := fmt.Sprintf("n%d", i+1)
	return Node{
		Name:    name,
		Client:  fmt.Sprintf(urlFormat, basePort+2*i),
		Peer:    fmt.Sprintf(urlFormat, basePort+2*i+1),
		DataDir: name + ".braid",
		Log:     name + ".log",
	}
}

// State is what the state file holds.
type State struct {
	Format   int      `json:"format"`
	Token    string   `json:"token"`
	Binary   string   `json:"binary"`
	Args     []string `json:"args"` // further flags of every node
	Nodes    []Node   `json:"nodes"`
	BasePort int      `json:"base_port"`
	// Initial counts the nodes at the first start. Created also counts those added since, removed
	// or not: names and ports are never reused.
	Initial int `json:"initial"`
	Created int `json:"created"`
	// Untried is set until a node has been ready: nothing that was asked for has worked yet.
	Untried bool `json:"untried,omitempty"`

	// From Options, and not saved.
	env           []string
	wrap          func() ([]string, error)
	dieWithThread bool
}

// ErrNone is returned when a directory holds no cluster.
var ErrNone = failure.NotFound.Errorf("no cluster here")

// DirFlag is how a command names the directory, "" for the default.
func DirFlag(dir string) string {
	if dir == DefaultDir {
		return ""
	}
	return " --dir " + notation.ShellWord(dir)
}

// Load reads the state of the cluster in dir.
func Load(dir string) (*State, error) {
	path := filepath.Join(dir, stateFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w (start one with: braid cluster start%s)", dir, ErrNone, DirFlag(dir))
	}
	if err != nil {
		return nil, err
	}
	s := &State{}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", path, err)
	}
	if s.Format != stateFormat {
		return nil, fmt.Errorf("%s has version %d and this binary reads version %d", path, s.Format, stateFormat)
	}
	if len(s.Nodes) == 0 {
		return nil, fmt.Errorf("%s is damaged: it lists no nodes", path)
	}
	if s.Initial == 0 { // written by a release that could not add or remove nodes
		s.Initial, s.Created = len(s.Nodes), len(s.Nodes)
		if _, err := fmt.Sscanf(s.Nodes[0].Client, urlFormat, &s.BasePort); err != nil {
			return nil, fmt.Errorf("%s is damaged: %w", path, err)
		}
	}
	return s, nil
}

// save replaces the state file at once, so that an interrupted command leaves a readable one.
func (s *State) save(dir string) error {
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(dir, stateFile)
	if err := os.WriteFile(path+".tmp", append(b, '\n'), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// plan describes a new cluster.
func plan(o Options) (*State, error) {
	if o.Nodes < 1 || o.Nodes > NodesMax {
		return nil, &config.UsageError{Msg: fmt.Sprintf("--nodes must be between 1 and %d", NodesMax)}
	}
	if o.BasePort < 1 || o.BasePort+2*o.Nodes > 65536 {
		return nil, &config.UsageError{Msg: fmt.Sprintf("--base-port must leave room for %d ports below 65536", 2*o.Nodes)}
	}
	abs, err := filepath.Abs(o.Dir)
	if err != nil {
		return nil, err
	}
	s := &State{Format: stateFormat, Binary: o.Binary, Args: o.Args, Untried: true,
		BasePort: o.BasePort, Initial: o.Nodes, Created: o.Nodes,
		// The directory in the token keeps two local clusters apart should their ports ever meet.
		Token: "local " + abs}
	for i := range o.Nodes {
		s.Nodes = append(s.Nodes, newNode(i, o.BasePort))
	}
	return s, nil
}

// args is the command line of one node.
func (s *State) args(dir string, n *Node) []string {
	var members []string
	for i := range s.Initial {
		m := newNode(i, s.BasePort)
		members = append(members, m.Name+"="+m.Peer)
	}
	return launch.Member{
		Name: n.Name, DataDir: filepath.Join(dir, n.DataDir), ClientURL: n.Client, PeerURL: n.Peer,
		InitialCluster: cmp.Or(n.Join, strings.Join(members, ",")), Token: s.Token, Existing: n.Join != "",
	}.Flags(ownAuditLog(s.Args, n.Name)...)
}

// ownAuditLog puts a node's name before the extension of the audit log's file, because each node rotates its own.
func ownAuditLog(args []string, node string) []string {
	rename := func(path string) string {
		if !config.IsLogFile(path) {
			return path
		}
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() || strings.HasSuffix(path, "/") {
			return path // the nodes refuse a directory or a device, and a new name would hide the mistake
		}
		ext := filepath.Ext(path)
		return strings.TrimSuffix(path, ext) + "." + node + ext
	}
	own := slices.Clone(args)
	for i, arg := range args {
		flag, value, joined := strings.Cut(arg, "=")
		switch {
		case flag != "--audit-log" && flag != "-audit-log":
		case joined:
			own[i] = flag + "=" + rename(value)
		case i+1 < len(args):
			own[i+1] = rename(args[i+1])
		}
	}
	return own
}

// Settled returns the nodes that are neither being added nor removed.
func (s *State) Settled() (nodes []*Node) {
	for i := range s.Nodes {
		if s.Nodes[i].Pending == "" {
			nodes = append(nodes, &s.Nodes[i])
		}
	}
	return nodes
}

// Endpoints lists the client URLs, separated by commas, as etcdctl takes them.
func (s *State) Endpoints() string {
	var eps []string
	for _, n := range s.Settled() {
		eps = append(eps, n.Client)
	}
	return strings.Join(eps, ",")
}
