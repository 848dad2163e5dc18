package transport

import (
	"context"
	"strconv"
	"testing"

	"braid/raftstore/route"
)

// routeGate tells each caller whether it has dialed directly.
type routeGate struct{ echoGate }

func (*routeGate) Respond(ctx context.Context, _ []byte) ([]byte, error) {
	return strconv.AppendBool(nil, DialedDirectly(ctx)), nil
}

func TestGatekeeperKnowsTunnels(t *testing.T) {
	nodes := cluster(t, 3, func(_ int, c *Config) { c.Gatekeeper = &routeGate{} }, serveEcho)
	eventually(t, "a connection to the relay", connected(nodes[0], nodes[2]))
	eventually(t, "a connection from the relay", connected(nodes[2], nodes[1]))
	eventually(t, "a link from the peer", func() bool { return nodes[0].routes.works(2, route.Route{Reverse: true}) })
	for r, want := range map[route.Route]string{route.Direct: "true", {Reverse: true}: "false", {Via: 3}: "false"} {
		conn, _, err := nodes[0].peer(2).dial(r, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		got, err := sendIntroduction(t.Context(), conn, []byte("hello"))
		if err != nil || string(got) != want {
			t.Errorf("route %s: got %q and %v, want %s", r, got, err, want)
		}
	}
}
