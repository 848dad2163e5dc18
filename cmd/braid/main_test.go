package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server"
	"braid/cmd/internal/tools/cluster"
)

// TestMain lets the test binary play the program itself, over the real node or over one that only
// waits or fails.
func TestMain(m *testing.M) {
	switch how := os.Getenv("BRAID_TEST_NODE"); how {
	case "":
		// The nodes that commands start inherit this. A parallel test could not set it.
		if err := os.Setenv("BRAID_TEST_NODE", "real"); err != nil {
			panic(err)
		}
		os.Exit(m.Run())
	case "real":
		os.Exit(run(os.Args[1:]))
	default:
		startNode = func(context.Context, *config.Config) (server.Node, error) {
			if how == "in use" {
				_, err := net.Listen("tcp", os.Getenv("BRAID_TEST_ADDR"))
				return nil, err
			}
			n := &idleNode{done: make(chan error, 1)}
			if how == "fails" || how == "fails and hangs" {
				n.done <- errors.New("wal: sync failed: input/output error")
				n.hangs = how != "fails"
			}
			return n, nil
		}
		os.Exit(run(os.Args[1:]))
	}
}

type idleNode struct {
	done  chan error
	hangs bool // Stop does not return
}

func (n *idleNode) Done() <-chan error { return n.done }

func (n *idleNode) Stop(context.Context) error {
	if n.hangs {
		select {}
	}
	return nil
}

// program runs the test binary as braid.
func program(t *testing.T, how string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// What should have ended must not hang the tests.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, exe, args...)
	cmd.Env = append(os.Environ(), "BRAID_TEST_NODE="+how)
	cmd.Dir = t.TempDir()
	return cmd
}

func TestExitStatus(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		how, args      string
		status         int
		stdout, stderr string
	}{
		{"idle", "--version", 0, "etcd Version: 3.7.5\n", ""},
		{"idle", "--help", 0, "--listen-client-urls", ""},
		{"idle", "-v", 0, "etcd Version: 3.7.5\n", ""},
		{"fails", "-v --name=a", 1, "", "braid: wal: sync failed"},
		{"idle", "--log-level=loud", 2, "", `invalid value "loud" for --log-level`},
		{"idle", "--listen-client-urls=nowhere", 2, "", `invalid value "nowhere"`},
		{"idle", "--dta-dir=x", 2, "", "braid: unknown flag --dta-dir; did you mean --data-dir?"},
		{"idle", "--max-txn-ops=x", 2, "", `braid: invalid value "x" for flag -max-txn-ops`},
		{"idle", "--name=a positional", 2, "", `"positional" is not a valid flag`},
		{"idle", "regoin list", 2, "", "unknown command \"regoin\"; did you mean region?\n"},
		{"idle", "gateway start --endpoints=x", 2, "", `run "etcd gateway start`},
		{"idle", "grpc-proxy --help", 2, "", `run "etcd grpc-proxy start`},
		{"idle", "run", 2, "", `unknown command "run"; a node is started with flags alone`},
		{"idle", "region list --endpont=x", 2, "", "unknown flag --endpont; did you mean --endpoints?"},
		{"idle", "restore db --bump-revision=-1", 2, "", "--bump-revision=-1: revisions cannot go back"},
		{"idle", "bench put --client 3", 2, "", "unknown flag --client; did you mean --clients?"},
		{"idle", "cluster start extra", 2, "", `not "extra"`},
		{"idle", "cluster start extra -- --name=x", 2, "", `not "extra"`},
		{"idle", "cluster start --single-group --region-split-keys=a", 2, "", "exclude each other"},
		{"idle", "region lits", 2, "", "did you mean list?"},
		{"idle", "region", 2, "", "needs a subcommand"},
		{"idle", "region transfer 5", 2, "", "takes 2 argument(s)"},
		{"idle", "region transfer x y", 2, "", "is not a region id"},
		{"idle", "region split a,,b", 2, "", "is not a valid list of split keys"},
		{"idle", "region split", 2, "", "needs a key"},
		{"idle", "pd status --endpoints=127.0.0.1:1", 1, "", "braid: 127.0.0.1:1: "},
		{"idle", "cluster status", 1, "", "no cluster here (start one with: braid cluster start)"},
		{"idle", "cluster status --dir=x", 1, "", "no cluster here (start one with: braid cluster start --dir x)"},
		{"idle", "--proxy=on", 1, "", "--proxy=on is refused"},
		{"idle", "--listen-client-urls=http://127.0.0.1:1", 1, "", "braid: --advertise-client-urls is required when --listen-client-urls is set explicitly"},
		{"idle", "--log-outputs=" + file + "/x", 1, "", "braid: --log-outputs: "},
		{"in use", "", 1, "", "address already in use; another process uses the port"},
		{"fails", "", 1, "", "braid: wal: sync failed: input/output error"},
		{"fails and hangs", "", 1, "", "input/output error; stop: not done after 4s"},
	} {
		cmd := program(t, tc.how, strings.Fields(tc.args)...)
		cmd.Env = append(cmd.Env, "BRAID_TEST_ADDR="+busy.Addr().String())
		if tc.args == "" {
			cmd.Args = cmd.Args[:1]
		}
		var stdout, stderr strings.Builder
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		err := cmd.Run()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		if got := cmd.ProcessState.ExitCode(); got != tc.status {
			t.Errorf("braid %s (%s): status %d, want %d\n%s", tc.args, tc.how, got, tc.status, stderr.String())
		}
		if !strings.Contains(stdout.String(), tc.stdout) || !strings.Contains(stderr.String(), tc.stderr) {
			t.Errorf("braid %s (%s): stdout %q stderr %q, want %q and %q", tc.args, tc.how, stdout.String(), stderr.String(), tc.stdout, tc.stderr)
		}
		plain := 0
		for _, line := range strings.Split(strings.TrimSpace(stderr.String()), "\n") {
			if line != "" && !strings.HasPrefix(line, "{") {
				plain++
			}
		}
		if want := min(tc.status, 1); plain != want {
			t.Errorf("braid %s (%s): %d plain lines on stderr, want %d:\n%s", tc.args, tc.how, plain, want, stderr.String())
		}
	}
}

// two is a server of two regions whose leaders move at once.
type two struct {
	adminpb.UnimplementedAdminServer
	leader   [2]uint64
	pdLeader uint64
}

func (b *two) ListRegions(context.Context, *adminpb.ListRegionsRequest) (*adminpb.ListRegionsResponse, error) {
	peers := []*adminpb.Peer{{Replica: 1, Store: 0xa1}, {Replica: 2, Store: 0xb2}}
	return &adminpb.ListRegionsResponse{Regions: []*adminpb.Region{
		{Id: 2, EndKey: []byte("m"), Peers: peers, LeaderStore: b.leader[0], Epoch: 1, Term: 5, AppliedIndex: 17, Revision: 40, DiskBytes: 3 << 29},
		{Id: 3, StartKey: []byte("m"), Peers: peers, LeaderStore: b.leader[1], Epoch: 1, Term: 6, AppliedIndex: 21, Revision: 40, ItemsRetained: 1},
	}}, nil
}

func (b *two) TransferRegion(_ context.Context, req *adminpb.TransferRegionRequest) (*adminpb.TransferRegionResponse, error) {
	if req.Region < 2 || req.Region > 3 {
		return nil, status.Errorf(codes.NotFound, "region %d: not found", req.Region)
	}
	b.leader[req.Region-2] = req.Store
	return &adminpb.TransferRegionResponse{}, nil
}

func (b *two) SplitRegion(ctx context.Context, req *adminpb.SplitRegionRequest) (*adminpb.SplitRegionResponse, error) {
	switch string(req.Key) {
	case "m":
		return &adminpb.SplitRegionResponse{NewRegion: 3}, nil
	case "stuck":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &adminpb.SplitRegionResponse{Region: 3, NewRegion: 70 + uint64(req.Key[0])}, nil
}

func (b *two) PDStatus(context.Context, *adminpb.PDStatusRequest) (*adminpb.PDStatusResponse, error) {
	return &adminpb.PDStatusResponse{
		ClusterId: 0xc1, Mode: "multi-group", LeaderStore: b.pdLeader, Term: 2, Cut: 9, Revision: 40, CompactRevision: -1, Regions: 2,
		Stores: []*adminpb.Store{{Id: 0xa1, Name: "n1", PeerUrls: []string{"http://127.0.0.1:2380"}, PdVoter: true, Alive: true}, {Id: 0xb2, Name: "n2", PdVoter: true}},
	}, nil
}

func (b *two) TransferPD(_ context.Context, req *adminpb.TransferPDRequest) (*adminpb.TransferPDResponse, error) {
	b.pdLeader = req.Store
	return &adminpb.TransferPDResponse{}, nil
}

func TestAdminCommands(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	adminpb.RegisterAdminServer(s, &two{leader: [2]uint64{0xa1, 0xa1}, pdLeader: 0xa1})
	served := make(chan error, 1)
	go func() { served <- s.Serve(lis) }()
	defer func() {
		s.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	// A dead endpoint first: the next one is asked.
	eps := "--endpoint=127.0.0.1:1,http://" + lis.Addr().String()
	for _, tc := range []struct {
		args   string
		status int
		want   string
	}{
		{"region list", 0, "REGION  START    END    LEADER  REPLICAS  SIZE    EPOCH  TERM  APPLIED  REVISION  RETAINED  COMPARED\n" +
			"2       (first)  \"m\"    n1      n1,n2     1.5GiB  1      5     17       40        0         never\n" +
			"3       \"m\"      (end)  n1      n1,n2     0B      1      6     21       40        1         never\n"},
		{"region transfer 3 n2", 0, "region 3 is led by n2\n"},
		{"region transfer 2 b2", 0, "region 2 is led by n2\n"},
		{"region transfer 2 161", 0, "region 2 is led by n1\n"},
		{"region transfer 2 n2", 0, "region 2 is led by n2\n"},
		{"region list -o json", 0, `"leaderStore": 178`},
		{"region transfer 9 n2", 1, "region 9: not found"},
		{"region transfer 3 n9", 1, `no store has the name or id "n9"`},
		{"region split x", 0, "region 190 begins at x, where region 3 ends now"},
		{"region split m,x y", 0, "region 3 begins at m already\nregion 190 begins at x, where region 3 ends now\nregion 191 begins at y, where region 3 ends now\n"},
		{"region split stuck --command-timeout=200ms", 1, "127.0.0.1:1: no connection"}, // why there was no more time
		{"pd transfer n2", 0, "the placement group is led by n2\n"},
		{"pd status", 0, "c1       multi-group  n2"},
		{"pd status -o json", 0, `"cut": 9`},
		{"pd status -o xml", 2, "--write-out must be table or json"},
	} {
		var stdout, stderr strings.Builder
		got := runCommand(append(strings.Fields(tc.args), eps), &stdout, &stderr)
		if got != tc.status || !strings.Contains(stdout.String()+stderr.String(), tc.want) {
			t.Errorf("braid %s: status %d\n%s%s\nwant %d and\n%s", tc.args, got, stdout.String(), stderr.String(), tc.status, tc.want)
		}
	}
}

func TestRegionListWithoutALocalReplica(t *testing.T) {
	regions := []*adminpb.Region{{Id: 2, Epoch: 7, LeaderStore: 1, Peers: []*adminpb.Peer{{Store: 1}}}}
	stores := names(&adminpb.PDStatusResponse{Stores: []*adminpb.Store{{Id: 1, Name: "n1"}}})
	for format, want := range map[string]string{"table": "n1 n1 - 7 - - - -", "json": `"term": 0, "appliedIndex": 0`} {
		var out strings.Builder
		err := printRegions(&out, format, regions, stores)
		if got := strings.Join(strings.Fields(out.String()), " "); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, %v; want %q", format, got, err, want)
		}
	}
}

func TestKeysToSplitAt(t *testing.T) {
	for _, tc := range []struct {
		args []string
		want string // the keys, or what is wrong
	}{
		{[]string{"g,n", "0x74"}, `["g" "n" "t"]`},
		{[]string{`a\,b`, "c"}, `["a,b" "c"]`},
		{[]string{""}, `"" is not a valid list of split keys: a split key is empty`},
		{[]string{"a", ""}, `"" is not a valid list of split keys: a split key is empty`},
		{[]string{`a\`, "b"}, `"a\\" is not a valid list of split keys: bad escape`},
	} {
		keys, err := keysToSplitAt(tc.args)
		got := fmt.Sprintf("%q", keys)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tc.want) {
			t.Errorf("%q: %s, want %s", tc.args, got, tc.want)
		}
	}
}

func TestExplainCluster(t *testing.T) {
	for size, want := range map[int]string{1: "\n1 node is ready. Use it with etcdctl:", 3: "\n3 nodes are ready. Use them with etcdctl:"} {
		var b strings.Builder
		if err := explainCluster(&b, &cluster.State{Nodes: make([]cluster.Node, size)}, "d"); err != nil || !strings.Contains(b.String(), want) || !strings.Contains(b.String(), "braid cluster stop --dir d\n") {
			t.Errorf("%d: %v\n%s", size, err, b.String())
		}
	}
}
