package copying

import (
	"testing"

	"braid/cmd/internal/rpc/adminpb"
)

func TestLine(t *testing.T) {
	left := &adminpb.Backlog{Copies: 670, Bytes: 3 << 30}
	for want, p := range map[string]*adminpb.CopyProgress{
		"":                               nil,
		"no replicas are being copied\n": {BytesCopied: 5},
		"no replicas are being copied; balancing is complete\n": {Balanced: true},
		"copying replicas: 0 B copied, 3.0 GiB in 670 replica(s) left; time left unknown; held back because a member's disk is slow\n": {
			Left: left, HeldBack: "disk",
		},
		"copying replicas: 0 B copied, 3.0 GiB in 670 replica(s) left; time left unknown\n": {Left: left},
		"copying replicas: 1.0 GiB copied, 3.0 GiB in 670 replica(s) left, 32 MiB/s, about 1m36s to go\n": {
			Left: left, BytesCopied: 1 << 30, BytesPerSecond: 32 << 20, SecondsLeft: 96.2,
		},
		"no replicas are being copied; 12 new replica(s) have yet to become voters, about 1m0s to go\n": {
			Nonvoting: 12, BytesPerSecond: 1 << 20, SecondsLeft: 60,
		},
		"no replicas are being copied; balancing is complete; there is too little data to spread to the 2 empty store(s)\n": {
			Balanced: true, EmptyStores: 2,
		},
	} {
		if got := Line(p); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
