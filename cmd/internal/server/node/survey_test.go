package node

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/statuspage"
	"braid/gateway"
)

// TestDiagnosticsWithoutQuorum checks that root, and only root, can examine a cluster that cannot issue tokens.
func TestDiagnosticsWithoutQuorum(t *testing.T) {
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c, ctx := newCluster(t, 3, mode), within(t)
		c.start(c.nodes...)
		n := c.nodes[0]
		c.enableAuth(ctx)
		client, root := doctorpb.NewDoctorClient(n.conn), gateway.WithPassword(ctx, "root", "pw")
		await := func(what string, ok func(doctor.Diagnosis) bool) {
			c.eventually(what, func() bool {
				s, err := client.Examine(root, &doctorpb.ExamineRequest{})
				authOff := func(m *doctorpb.Member) bool { return m.Report != nil && m.Report.AuthFence == 0 }
				for _, m := range s.GetMembers() {
					if m.Report != nil && m.Report.Overload == nil {
						t.Errorf("%s does not report its waiting writes", m.Name)
					}
				}
				return err == nil && !slices.ContainsFunc(s.Members, authOff) && ok(doctor.Diagnose(s))
			})
		}
		await("reports from all nodes", func(d doctor.Diagnosis) bool {
			return len(d.Nodes) == 3 && !slices.ContainsFunc(d.Nodes, func(n doctor.Node) bool {
				return n.Figures == nil || n.Figures.Applied == 0 || n.Figures.Applied != n.Figures.Committed
			})
		})
		c.stop(c.nodes[1:]...)
		await("the lost quorum to be named", func(d doctor.Diagnosis) bool {
			return slices.ContainsFunc(d.Findings, func(f doctor.Finding) bool { return f.Code == "no-quorum" })
		})
		if _, err := adminpb.NewAdminClient(n.conn).PDStatus(root, &adminpb.PDStatusRequest{}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("the admin service, with a password instead of a token: %v", err)
		}
		get := func(path, user, password string) *http.Response {
			req, err := http.NewRequestWithContext(ctx, "GET", n.cfg.AdvertiseClientURLs[0].String()+path, nil)
			c.noError(err)
			if req.Close = true; user != "" {
				req.SetBasicAuth(user, password)
			}
			resp, err := http.DefaultClient.Do(req)
			c.noError(err)
			c.noError(resp.Body.Close())
			return resp
		}
		if resp := get("/status", "root", "pw"); resp.StatusCode != http.StatusOK || resp.Header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("the page for root: %s, %v", resp.Status, resp.Header)
		}
		for _, tc := range []struct {
			user, password string
			want           codes.Code
		}{{"", "", codes.InvalidArgument}, {"root", "wrong", codes.InvalidArgument}, {"u", "pw", codes.PermissionDenied}} {
			if _, err := client.Examine(gateway.WithPassword(ctx, tc.user, tc.password), &doctorpb.ExamineRequest{}); status.Code(err) != tc.want {
				t.Errorf("%v: got %v", tc, err)
			}
			for _, path := range []string{"/status/", "/status/view"} {
				if resp := get(path, tc.user, tc.password); resp.StatusCode != http.StatusUnauthorized || resp.Header.Get("WWW-Authenticate") == "" {
					t.Errorf("%s for %q: %s", path, tc.user, resp.Status)
				}
			}
		}
	})
}

func TestDiagnosticsAfterRestartWithoutQuorum(t *testing.T) {
	skipIfShort(t)
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode)
		c.start(c.nodes...)
		c.enableAuth(within(t))
		n := c.nodes[0]
		root, log := n.clientOf("root"), n.n.wal.Group(n.n.oracle.Group())
		enabled := log.LastIndex()
		c.eventually("a later entry stores the commit index", func() bool {
			return second(root.Put(within(t), "k", "v")) == nil && log.Hard().Commit >= enabled
		})
		c.stop(c.nodes...)

		var starting sync.WaitGroup
		defer starting.Wait()
		ctx, cancel := context.WithCancel(within(t))
		defer cancel()
		starting.Go(func() {
			if err := n.tryStart(ctx); ctx.Err() == nil {
				t.Errorf("the start ended without a quorum: %v", err)
			}
		})
		get := func(password string) (code int, body []byte) {
			c.eventually("the node serves diagnostics", func() bool {
				req, err := http.NewRequestWithContext(ctx, "GET", n.cfg.AdvertiseClientURLs[0].String()+statuspage.SurveyPath, nil)
				c.noError(err)
				req.Close = true
				req.SetBasicAuth("root", password)
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					return false
				}
				defer resp.Body.Close()
				code = resp.StatusCode
				body, err = io.ReadAll(resp.Body)
				return err == nil && code != http.StatusServiceUnavailable
			})
			return code, body
		}
		if code, _ := get("wrong"); code != http.StatusUnauthorized {
			t.Errorf("with a wrong password: status %d", code)
		}
		c.eventually("the lost quorum is named", func() bool {
			var s doctorpb.Survey
			_, body := get("pw")
			c.noError(proto.Unmarshal(body, &s))
			return slices.ContainsFunc(doctor.Diagnose(&s).Findings, func(f doctor.Finding) bool { return f.Code == "no-quorum" })
		})
	})
}
