package gateway_test

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestDowngrade(t *testing.T) {
	client := pb.NewMaintenanceClient(start(t, nil).conn)
	for target, want := range map[string]string{
		"three": "wrong downgrade target version format", "3.0": "invalid downgrade target version",
		"3.6": "Unimplemented", "3.6.4": "Unimplemented",
	} {
		if _, err := client.Downgrade(t.Context(), &pb.DowngradeRequest{Version: target}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", target, err, want)
		}
	}
}
