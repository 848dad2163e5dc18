package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/server/roles/rolespb"
)

// audience is who may make a request while authentication is on.
type audience int

const (
	everybody audience = iota // credentials are ignored
	unnamed                   // no credentials are needed, but invalid ones are refused
	anyUser
	keyUser // users with permission for the keys
	rootUser
)

// These add the holders of a built-in role to an audience.
const (
	monitorRole audience = 8 << iota
	backupRole
	joinRole
)

// roleUsers are named after the one role that each holds.
var roleUsers = map[string]audience{"braid-monitor": monitorRole, "braid-backup": backupRole, "braid-join": joinRole}

// accessRow is one request and who may make it. Requests are harmless: most name something that does not exist.
type accessRow struct {
	method  string
	request string // JSON
	who     audience
	local   bool // serves only local state, so a lagging node may decide by its own settings
}

const (
	kvService     = "/etcdserverpb.KV/"
	leaseService  = "/etcdserverpb.Lease/"
	authService   = "/etcdserverpb.Auth/"
	memberService = "/etcdserverpb.Cluster/"
	maintService  = "/etcdserverpb.Maintenance/"
	adminService  = "/braid.admin.v1.Admin/"
	watchMethod   = "/etcdserverpb.Watch/Watch"
	observeMethod = "/v3electionpb.Election/Observe"
	doctorMethod  = "/braid.doctor.v1.Doctor/Examine"
	disableMethod = authService + "AuthDisable"
)

// In base64, "aw==" is k, "bA==" l, "ZQ==" e, "ZS8x" e/1 and "eA==" x. Lease 1 exists, and has the key e/1.
// PEER_URL is the node's own. So is JOIN_URL, which also marks the request as that of a joining node.
var accessRows = []accessRow{
	{kvService + "Range", `{"key":"aw=="}`, keyUser | backupRole, false},
	{kvService + "Range", `{"key":"aw==","serializable":true}`, keyUser | backupRole, true},
	{kvService + "RangeStream", `{"key":"aw=="}`, keyUser | backupRole, false},
	{kvService + "RangeStream", `{"key":"aw==","serializable":true}`, keyUser | backupRole, true},
	{kvService + "Put", `{"key":"aw=="}`, keyUser, false},
	{kvService + "Put", `{"key":"eA==","ignore_value":true}`, keyUser, false},
	{kvService + "DeleteRange", `{"key":"eA=="}`, keyUser, false},
	{kvService + "Txn", `{"success":[{"request_put":{"key":"aw=="}}]}`, keyUser, false},
	{kvService + "Txn", `{"compare":[{"key":"aw==","version":0}],"success":[{"request_put":{"key":"aw=="}}]}`, keyUser, false},
	{kvService + "Txn", `{"success":[{"request_range":{"key":"aw=="}}]}`, keyUser | backupRole, false},
	{kvService + "Txn", `{"success":[{"request_range":{"key":"aw==","serializable":true}}]}`, keyUser | backupRole, true},
	{kvService + "Compact", `{"revision":1000000}`, rootUser, false},
	{watchMethod, `{"create_request":{"key":"aw=="}}`, keyUser | backupRole, false},

	{leaseService + "LeaseGrant", `{"ID":1,"TTL":600}`, anyUser, false},
	{leaseService + "LeaseRevoke", `{"ID":99}`, anyUser, false},
	{leaseService + "LeaseKeepAlive", `{"ID":1}`, keyUser, false},
	{leaseService + "LeaseTimeToLive", `{"ID":1}`, anyUser, false},
	{leaseService + "LeaseTimeToLive", `{"ID":1,"keys":true}`, keyUser | monitorRole | backupRole, false},
	{leaseService + "LeaseLeases", `{}`, keyUser | monitorRole | backupRole, false},

	{"/v3lockpb.Lock/Lock", `{"name":"bA==","lease":1}`, keyUser, false},
	{"/v3lockpb.Lock/Unlock", `{"key":"eA=="}`, keyUser, false},
	{"/v3electionpb.Election/Campaign", `{"name":"ZQ==","lease":1}`, keyUser, false},
	{"/v3electionpb.Election/Proclaim", `{"leader":{"name":"ZQ==","key":"ZS8x","rev":1,"lease":1}}`, keyUser, false},
	{"/v3electionpb.Election/Resign", `{"leader":{"name":"ZQ==","key":"ZS8x","rev":1,"lease":1}}`, keyUser, false},
	{"/v3electionpb.Election/Leader", `{"name":"ZQ=="}`, keyUser | backupRole, false},
	{observeMethod, `{"name":"ZQ=="}`, keyUser | backupRole, false},

	{memberService + "MemberList", `{}`, anyUser, true},
	{memberService + "MemberList", `{"linearizable":true}`, anyUser, false},
	{memberService + "MemberAdd", `{"peerURLs":["PEER_URL"]}`, rootUser, false},
	{memberService + "MemberAdd", `{"peerURLs":["JOIN_URL"]}`, rootUser | joinRole, false},
	{memberService + "MemberAdd", `{"peerURLs":["JOIN_URL"],"isLearner":true}`, rootUser, false},
	{memberService + "MemberUpdate", `{"ID":99,"peerURLs":["JOIN_URL"]}`, rootUser, false},
	{memberService + "MemberUpdate", `{"ID":99,"peerURLs":["PEER_URL"]}`, rootUser, false},
	{memberService + "MemberPromote", `{"ID":99}`, rootUser, false},
	{memberService + "MemberRemove", `{"ID":99}`, rootUser, false},

	{maintService + "Status", `{}`, anyUser, true},
	{maintService + "Alarm", `{"action":"GET"}`, anyUser, false},
	{maintService + "Alarm", `{"action":"DEACTIVATE","alarm":"NOSPACE"}`, rootUser, false},
	{maintService + "Defragment", `{}`, rootUser, true},
	{maintService + "Hash", `{}`, rootUser, false},
	{maintService + "HashKV", `{}`, rootUser, false},
	{maintService + "Snapshot", `{}`, rootUser | backupRole, false},
	{maintService + "MoveLeader", `{"targetID":99}`, rootUser, false},
	{maintService + "Downgrade", `{"version":"1.0"}`, rootUser, false},

	{authService + "Authenticate", `{"name":"root","password":"pw"}`, everybody, false},
	{authService + "AuthStatus", `{}`, unnamed, false},
	{authService + "AuthEnable", `{}`, rootUser, false},
	{disableMethod, `{}`, rootUser, false},
	{authService + "UserAdd", `{"name":"root","password":"pw"}`, rootUser, false},
	{authService + "UserGet", `{"name":"none"}`, rootUser | monitorRole, false},
	{authService + "UserList", `{}`, rootUser | monitorRole, false},
	{authService + "UserDelete", `{"name":"none"}`, rootUser, false},
	{authService + "UserChangePassword", `{"name":"none","password":"pw"}`, rootUser, false},
	{authService + "UserGrantRole", `{"user":"none","role":"keys"}`, rootUser, false},
	{authService + "UserRevokeRole", `{"name":"none","role":"keys"}`, rootUser, false},
	{authService + "RoleAdd", `{"name":"keys"}`, rootUser, false},
	{authService + "RoleGet", `{"role":"none"}`, rootUser | monitorRole, false},
	{authService + "RoleList", `{}`, rootUser | monitorRole, false},
	{authService + "RoleDelete", `{"role":"none"}`, rootUser, false},
	{authService + "RoleGrantPermission", `{"name":"none","perm":{"key":"aw=="}}`, rootUser, false},
	{authService + "RoleRevokePermission", `{"role":"none","key":"aw=="}`, rootUser, false},

	{adminService + "ListRegions", `{}`, rootUser | monitorRole, true},
	{adminService + "PDStatus", `{}`, rootUser | monitorRole | backupRole | joinRole, true},
	{adminService + "ClusterStatus", `{}`, rootUser | monitorRole, true},
	{adminService + "TransferRegion", `{"region":99,"store":99}`, rootUser, false},
	{adminService + "TransferPD", `{"store":99}`, rootUser, false},
	{adminService + "SplitRegion", `{"key":"aw=="}`, rootUser, false},
	{adminService + "MoveRegion", `{"region":99,"from_store":98,"to_store":99}`, rootUser, false},
	{adminService + "CancelMove", `{"region":99}`, rootUser, false},
	{adminService + "MergeRegions", `{"left":99}`, rootUser, false},
	{adminService + "CancelMerge", `{}`, rootUser, false},
	{adminService + "DrainStore", `{"store":99}`, rootUser, false},
	{adminService + "ReplaceStore", `{"store":99}`, rootUser, false},
	{adminService + "RemoveStores", `{"stores":[99]}`, rootUser, false},
	{adminService + "PauseScheduler", `{"resume":true}`, rootUser, false},
	{adminService + "SetRegionReplicas", `{"replicas":4}`, rootUser, false},
	{adminService + "SchedulerStatus", `{}`, rootUser | monitorRole, false},
	{adminService + "ExplainRegion", `{"key":"aw=="}`, rootUser | monitorRole, false},
	{adminService + "Convert", `{}`, rootUser, false},
	{"/braid.usage.v1.Usage/Measure", `{}`, rootUser | monitorRole | backupRole, false},
	{"/braid.limit.v1.Limits/List", `{}`, rootUser | monitorRole | backupRole, false},
	{"/braid.usage.v1.Usage/Measure", `{"prefix":"aw=="}`, keyUser | monitorRole | backupRole, false},
	{"/braid.limit.v1.Limits/List", `{"prefix":"aw=="}`, keyUser | monitorRole | backupRole, false},
	{"/braid.limit.v1.Limits/Measure", `{}`, rootUser, false},
	{"/braid.recovery.v1.Recovery/Step", `{"lost":[99]}`, rootUser, false},
	{"/braid.backup.v1.Backup/Export", `{}`, rootUser | backupRole, false},
	{"/braid.integrity.v1.Integrity/Verify", `{"keep":"none"}`, rootUser, false},
	{"/braid.standby.v1.Standby/Status", `{}`, rootUser | monitorRole, true},
	{"/braid.standby.v1.Standby/CutOver", `{}`, rootUser, false},
	{"/braid.standby.v1.Standby/Abort", `{}`, rootUser, false},
	{"/braid.standby.v1.Standby/Force", `{}`, rootUser, false},
	{doctorMethod, `{}`, rootUser | monitorRole, true},
	{"/braid.roles.v1.Roles/List", `{}`, rootUser | monitorRole, false},
	{"/braid.roles.v1.Roles/Enable", `{}`, rootUser, false},
	{"/braid.roles.v1.Roles/Disable", `{}`, rootUser, false},

	{"/grpc.health.v1.Health/Check", `{}`, everybody, true},
	{"/grpc.health.v1.Health/List", `{}`, everybody, true},
	{"/grpc.health.v1.Health/Watch", `{}`, everybody, true},
}

// pageRow is an HTTP route. All serve local state. Rows without a path are covered by accessRows.
type pageRow struct {
	paths []string
	who   audience
}

var pageRows = map[string]pageRow{
	"/v3/":     {},
	"/status/": {[]string{"/status/", "/status/view", "/status/survey", "/status/index.html"}, rootUser | monitorRole},

	"/version":    {[]string{"/version"}, everybody},
	"/metrics":    {[]string{"/metrics"}, everybody},
	"/debug/vars": {[]string{"/debug/vars"}, everybody},
	"/health":     {[]string{"/health", "/health?serializable=true"}, everybody},
	"/livez":      {[]string{"/livez"}, everybody},
	"/livez/":     {[]string{"/livez/serializable_read"}, everybody},
	"/readyz":     {[]string{"/readyz"}, everybody},
	"/readyz/":    {[]string{"/readyz/serializable_read", "/readyz/linearizable_read"}, everybody},

	"/debug/pprof/":        {[]string{"/debug/pprof/"}, everybody},
	"/debug/pprof/cmdline": {[]string{"/debug/pprof/cmdline"}, everybody},
	"/debug/pprof/symbol":  {[]string{"/debug/pprof/symbol"}, everybody},
	// These two record for a second or more, so the test only checks that they have a row.
	"/debug/pprof/profile": {},
	"/debug/pprof/trace":   {},
}

// outcome is what became of a request.
type outcome string

const (
	served  outcome = "served" // passed authorization, whatever happened then
	refused outcome = "refused"
	waits   outcome = "waits for confirmed settings"
)

const missedEnable = "missed enable"

// TestAccess sends every request with every kind of credentials over every protocol: to a node that has missed that
// authentication was enabled, to one that has missed a revocation, and to a current one.
func TestAccess(t *testing.T) {
	withEachTokenKind(t, func(f *accessFixture) {
		f.checkRowsCoverServer()

		f.lagBehind(func() error { return second(f.auth.AuthEnable(within(f.t), &pb.AuthEnableRequest{})) })
		f.run(missedEnable, true, allCredentials, func(credential, audience) bool { return true })
		f.lag.catchUp()

		f.login("root", "keys", "nobody", "revoked")
		f.lagBehind(f.revoke)
		f.run("missed revocation", true, allCredentials, func(c credential, who audience) bool { return c.may(who, "root", "revoked") })
		f.lag.catchUp()

		f.login("root", "keys", "nobody") // a JWT is bound to the revision of the users
		f.run("current", false, allCredentials, func(c credential, who audience) bool { return c.may(who, "root") })
	})
}

// TestAccessOfRoles does the same as each built-in role: before root has enabled the roles, after that, and on a node
// that has missed that they were disabled.
func TestAccessOfRoles(t *testing.T) {
	withEachTokenKind(t, func(f *accessFixture) {
		users, roles := slices.Collect(maps.Keys(roleUsers)), rolespb.NewRolesClient(f.clients["root"].grpc)
		var credentials []credential
		for _, user := range users {
			f.n.noError(second(f.auth.RoleAdd(within(f.t), &pb.AuthRoleAddRequest{Name: user})))
			f.n.noError(second(f.auth.UserGrantRole(within(f.t), &pb.AuthUserGrantRoleRequest{User: user, Role: user})))
			credentials = append(credentials, credential{token, user}, credential{certificate, user}, credential{password, user})
		}
		f.n.noError(second(f.auth.AuthEnable(within(f.t), &pb.AuthEnableRequest{})))
		f.login(users...)
		f.run("not enabled", false, credentials, func(c credential, who audience) bool { return c.may(who) })

		f.n.noError(second(roles.Enable(within(f.t), &rolespb.Request{})))
		f.login(users...)
		enabled := func(c credential, who audience) bool { return c.may(who) || who&roleUsers[c.user] != 0 }
		f.run("enabled", false, credentials, enabled)
		for _, c := range append(credentials, credential{certificate, "root"}) { // flags hold secrets
			if _, flags := f.get("/debug/pprof/cmdline", c); (string(flags) != os.Args[0]) != (c.user == "root") {
				f.t.Errorf("%v sees the command line %q", c, flags)
			}
		}

		f.lagBehind(func() error { return second(roles.Disable(within(f.t), &rolespb.Request{})) })
		f.run("missed disable", true, credentials, enabled)
	})
}

func withEachTokenKind(t *testing.T, test func(*accessFixture)) {
	skipIfShort(t)
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("k", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tokens := range map[string]string{"simple": "simple", "jwt": "jwt,sign-method=HS256,ttl=1h,priv-key=" + key} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newAccessFixture(t, tokens))
		})
	}
}

// may reports whether credentials belong to an audience, given the users who have the root role.
func (c credential) may(who audience, roots ...string) bool {
	who &^= monitorRole | backupRole | joinRole
	switch {
	case who == everybody:
		return true
	case c.kind == invalidToken:
		return false
	case who == unnamed:
		return true
	case who == anyUser:
		return c.user != ""
	}
	return slices.Contains(roots, c.user) || who == keyUser && c.user == "keys"
}

// run checks every row. may is the verdict of the node's own settings.
func (f *accessFixture) run(state string, lagging bool, credentials []credential, may func(credential, audience) bool) {
	for _, row := range accessRows {
		var wg sync.WaitGroup
		wrong := make(chan string, 3*len(credentials))
		for _, c := range credentials {
			for _, protocol := range f.protocols(row, c) {
				want := []outcome{refused}
				switch {
				case c.kind == certificate && protocol != "gRPC" && state != missedEnable:
					// As in etcd: the JSON gateway cannot pass a certificate on.
				case !may(c.seenBy(row.method), row.who):
					if lagging && !row.local {
						want = append(want, waits)
					}
				case !lagging || row.local:
					want = []outcome{served}
				case row.method != observeMethod: // which ends without an error, whatever went wrong
					want = []outcome{waits}
				}
				wg.Go(func() {
					got, detail := f.call(protocol, row, c)
					if !slices.Contains(want, got) {
						wrong <- fmt.Sprintf("%v over %s: %s (%s), want %v", c, protocol, got, detail, want)
					}
					if row.method == disableMethod && got == served {
						f.enableAgain()
					}
				})
				if row.method == disableMethod || row.method == watchMethod || isExport(row.method) {
					wg.Wait()
				}
			}
		}
		wg.Wait()
		if n := len(wrong); n > 0 {
			f.t.Errorf("%s: %s %s: %d wrong outcomes, such as %s", state, row.method, row.request, n, <-wrong)
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, c := range credentials { // the only page that reads keys (F6)
		want := http.StatusUnauthorized
		if lagging {
			want = http.StatusServiceUnavailable
		} else if may(c.seenBy("/status/usage"), rootUser|monitorRole) {
			want = http.StatusOK
		}
		wg.Go(func() {
			if code, body := f.get("/status/usage", c); code != want {
				f.t.Errorf("%s: GET /status/usage with %v: status %d (%.200q), want %d", state, c, code, body, want)
			}
		})
	}
	for _, page := range pageRows {
		for _, path := range page.paths {
			for _, c := range credentials {
				want := http.StatusUnauthorized
				if may(c.seenBy(path), page.who) {
					want = http.StatusOK
				}
				wg.Go(func() {
					if code, body := f.get(path, c); code != want {
						f.t.Errorf("%s: GET %s with %v: status %d (%.200q), want %d", state, path, c, code, body, want)
					}
				})
			}
		}
	}
}

// isExport reports whether a method is one of those that a node runs only twice at a time.
func isExport(method string) bool {
	return strings.HasSuffix(method, "/Snapshot") || strings.HasSuffix(method, "/Export")
}

// seenBy returns the credentials as a method or page sees them. Only the doctor and the status page take passwords.
func (c credential) seenBy(target string) credential {
	if c.kind == wrongPassword || c.kind == password && target != doctorMethod && !strings.HasPrefix(target, "/status/") {
		return credential{}
	}
	return c
}

// checkRowsCoverServer compares the tables with what the running server has registered.
func (f *accessFixture) checkRowsCoverServer() {
	methods, rows := map[string]bool{}, map[string]bool{}
	series := regexp.MustCompile(`grpc_server_started_total\{grpc_method="([^"]+)",grpc_service="([^"]+)"`)
	for _, m := range series.FindAllStringSubmatch(f.n.probePage("/metrics").Body.String(), -1) {
		methods["/"+m[2]+"/"+m[1]] = true
	}
	for _, row := range accessRows {
		rows[row.method] = true
	}
	f.sameKeys("method", slices.Collect(maps.Keys(methods)), slices.Collect(maps.Keys(rows)))

	routes := muxPatterns(reflect.ValueOf(f.n.n.gateway).Elem().FieldByName("routes").Elem().FieldByName("tree"))
	f.sameKeys("route", routes, slices.Collect(maps.Keys(pageRows)))
	if f.t.Failed() {
		f.t.FailNow()
	}
}

func (f *accessFixture) sameKeys(kind string, served, listed []string) {
	for _, name := range served {
		if !slices.Contains(listed, name) {
			f.t.Errorf("%s %s has no row: decide who may call it, and whether a lagging node may serve it", kind, name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(served, name) {
			f.t.Errorf("%s %s has a row, but is not served", kind, name)
		}
	}
}

// muxPatterns lists the patterns below a node of an http.ServeMux's routing tree, for which there is no API.
func muxPatterns(node reflect.Value) (patterns []string) {
	if node = reflect.Indirect(node); !node.IsValid() {
		return nil
	}
	if p := node.FieldByName("pattern"); !p.IsNil() {
		patterns = append(patterns, p.Elem().FieldByName("str").String())
	}
	below := []reflect.Value{node.FieldByName("multiChild"), node.FieldByName("emptyChild")}
	for _, entry := range node.FieldByName("children").FieldByName("s").Seq2() {
		below = append(below, entry.FieldByName("value"))
	}
	for _, child := range node.FieldByName("children").FieldByName("m").Seq2() {
		below = append(below, child)
	}
	for _, child := range below {
		patterns = append(patterns, muxPatterns(child)...)
	}
	return patterns
}

// A member change that arrives while the settings cannot be confirmed is authorized again before it is proposed.
func TestMemberChangeOnLaggingNode(t *testing.T) {
	t.Parallel()
	f := newAccessFixture(t, "simple")
	ctx, members := within(t), pb.NewClusterClient(f.n.conn)
	f.lagBehind(func() error { return second(f.auth.AuthEnable(ctx, &pb.AuthEnableRequest{})) })
	f.lag.setOnWait(func(ctx context.Context) error {
		<-ctx.Done()
		f.lag.catchUp()
		return ctx.Err()
	})
	_, err := members.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: uint64(f.n.n.self), PeerURLs: []string{f.peerURL()}})
	if got := classify(err); got != refused {
		t.Errorf("a member update without credentials was %s: %v", got, err)
	}
}

// A watch that a lagging node has created without credentials gets no later event once the node has caught up.
func TestWatchOnLaggingNode(t *testing.T) {
	t.Parallel()
	f := newAccessFixture(t, "simple")
	f.lagBehind(func() error { return second(f.auth.AuthEnable(within(t), &pb.AuthEnableRequest{})) })
	written := make(chan struct{})
	f.lag.setOnWait(func(ctx context.Context) error {
		select {
		case <-written:
			f.lag.catchUp()
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	w, err := pb.NewWatchClient(f.n.conn).Watch(within(t))
	f.n.noError(err)
	f.n.noError(w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
	if resp, err := w.Recv(); err != nil || !resp.Created || resp.Canceled {
		t.Fatalf("creation must not wait for a confirmation: %v, %v", resp, err)
	}
	f.write()
	close(written)
	// The failed confirmation ends the stream, unless the new settings cancel the watch first.
	if resp, err := w.Recv(); classify(err) != refused && !resp.GetCanceled() {
		t.Errorf("got %v, %v", resp, err)
	}
}

// An export reads the users, and so waits for a lagging node whether or not it was authorized by them. TestAccess
// cannot tell the two apart; here the node catches up.
func TestExportsOnLaggingNode(t *testing.T) {
	t.Parallel()
	for _, row := range accessRows {
		if !isExport(row.method) {
			continue
		}
		f := newAccessFixture(t, "simple")
		check := func(c credential, missed func() error) {
			f.lag.setOnWait(nil)
			f.lagBehind(missed)
			f.lag.setOnWait(func(context.Context) error { f.lag.catchUp(); return nil })
			if got, detail := f.call("gRPC", row, c); got != refused {
				t.Errorf("%s with %v: %s %s", row.method, c, got, detail)
			}
		}
		check(credential{}, func() error { return second(f.auth.AuthEnable(within(t), &pb.AuthEnableRequest{})) })
		f.login("revoked")
		check(credential{token, "revoked"}, f.revoke)
	}
}
