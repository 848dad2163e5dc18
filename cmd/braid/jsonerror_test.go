package main

import (
	"context"
	"encoding/json"
	"net"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// refusingServer responds to every call with an error.
func refusingServer(t *testing.T, refusal error) (address string) {
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return refusal }))
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

func TestErrorsAsJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("ETCDCTL_COMMAND_TIMEOUT", "3m")
	t.Setenv("DOWN", "unix://absent.sock")
	t.Setenv("DENYING", refusingServer(t, rpctypes.ErrGRPCPermissionDenied))
	t.Setenv("ANONYMOUS", refusingServer(t, rpctypes.ErrGRPCUserEmpty))
	t.Setenv("WRONG", refusingServer(t, rpctypes.ErrGRPCAuthFailed))
	t.Setenv("UP", serveSurvey(t, 1, &doctorpb.Member{Id: 1, Name: "n1", Report: &doctorpb.NodeReport{Serving: true}}))
	for line, code := range map[string]string{
		"store list --endpoints=$DOWN":                     "unreachable",
		"doctor --endpoints=$DOWN":                         "unreachable",
		"store list --endpoints=$DOWN,$DENYING":            "denied",
		"doctor --endpoints=$DOWN,$ANONYMOUS":              "denied",
		"backup saved --endpoints=$DOWN,$DENYING":          "denied",
		"standby promote --dry-run --endpoints=$DENYING":   "denied",
		"limit list --user=a:secret --endpoints=$WRONG":    "denied",
		"store ok-to-stop n9 --endpoints=$UP":              "not-found",
		"restore absent":                                   "not-found",
		"cluster status":                                   "not-found",
		"store list --no-such-flag":                        "invalid",
		"store lst":                                        "invalid",
		"nonsense":                                         "invalid",
		"region explain":                                   "invalid",
		"store list --endpoints=ftp://a:secret@127.0.0.1:": "invalid",
		"store list --endpoints=$UP":                       "failed",
	} {
		wantStatus, _, text := runLine(line)
		status, stdout, stderr := runLine(line + " -o json")
		var got struct {
			Error struct{ Code, Message string }
		}
		if err := json.Unmarshal([]byte(stderr), &got); err != nil || got.Error.Code != code || strings.Count(stderr, "\n") != 1 || strings.Contains(stderr, "secret") {
			t.Errorf("%s: %q, %v; want one line with the code %s", line, stderr, err, code)
		}
		if status == exitOK || status != wantStatus || stdout != "" || text != "braid: "+got.Error.Message+"\n" {
			t.Errorf("%s: status %d, %q and %q; without JSON, %d and %q", line, status, stdout, stderr, wantStatus, text)
		}
	}
	t.Setenv("ETCDCTL_WRITE_OUT", "json")
	for line, want := range map[string]bool{"cluster status": true, "cluster status --x": true, "cluster status -o table": false, "cluster status --x -w table": false} {
		if _, _, stderr := runLine(line); json.Valid([]byte(stderr)) != want {
			t.Errorf("%s: %q", line, stderr)
		}
	}
}
