package sharing

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"braid/cmd/tests/kube"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var floodTime = flag.Duration("flood", 5*time.Minute, "how long a tenant exceeds its rate")

const (
	rate           = 100
	configMapBytes = 100_000
	configMapUnits = 1 + configMapBytes/(4<<10)
	// The flood's connections carry about 210 waiting requests, and kube-apiserver allows 100 on each.
	floodConnections = 8
)

// TestTenTimesTheRate floods a control plane that has a rate and no weights.
func TestTenTimesTheRate(t *testing.T) {
	s := startSite(t)
	a, b := s.startTenant(t, "a"), s.startTenant(t, "b")
	startControllers(t, a)
	startControllers(t, b)
	finishBystander := startBystander(t, s, b)
	s.run(t, fmt.Sprint("braid limit set '/tenants/*/' --rate ", rate))
	finishA, finishB := watchHealth(t, a), watchHealth(t, b)

	began := time.Now()
	created, refused := floodConfigMaps(t, a)
	allowed := int64(time.Since(began).Seconds() * rate / configMapUnits)
	t.Logf("%d ConfigMaps were created and %d refused; the rate allows %d", created, refused, allowed)
	// The API server's own lists may take half of the rate.
	if created > allowed*12/10 || created < allowed*4/10 {
		t.Error("the ConfigMaps escaped the rate, or got too little of it")
	}
	t.Log(s.run(t, "braid limit list"))
	finishA("the first tenant")
	finishB("the second tenant")
	finishBystander()
}

// floodConfigMaps starts creations at ten times the rate, whether or not earlier ones have ended.
func floodConfigMaps(t *testing.T, c *kube.ControlPlane) (created, refused int64) {
	var clients []*kube.API
	for range floodConnections {
		client := kube.NewAPI(strings.TrimPrefix(c.API.URL, "https://"))
		tc.Value(client.Text(t.Context(), "/version"))(t) // or each of its first requests would open a connection
		clients = append(clients, client)
	}
	configMap := kube.Object{"metadata": kube.Object{"generateName": "flood-"}, "data": kube.Object{"v": strings.Repeat("x", configMapBytes)}}
	const interval = time.Second * configMapUnits / (10 * rate)
	var creations, refusals atomic.Int64
	var wg sync.WaitGroup
	var firstFailure sync.Once
	began := time.Now()
	for i := range int(*floodTime / interval) {
		tc.Must(t, proc.Wait(t.Context(), time.Until(began.Add(time.Duration(i)*interval))))
		wg.Go(func() {
			err := clients[i%len(clients)].Do(t.Context(), http.MethodPost, "/api/v1/namespaces/default/configmaps", configMap, nil)
			switch {
			case err == nil:
				creations.Add(1)
			case strings.Contains(err.Error(), "too many requests"):
				refusals.Add(1)
			default:
				firstFailure.Do(func() { t.Errorf("a creation was neither served nor refused: %v", err) })
			}
		})
	}
	wg.Wait()
	return creations.Load(), refusals.Load()
}

// electionError matches what a controller manager logs when it cannot read or renew its lease.
var electionError = regexp.MustCompile(`(?m)^E.* leaderelection\.go:.*`)

// watchHealth probes /livez every second. finish checks that no probe and no renewal of the leader's lease failed.
func watchHealth(t *testing.T, c *kube.ControlPlane) (finish func(name string)) {
	readLog := func() []byte { return tc.Value(os.ReadFile(c.LogPath("kube-controller-manager")))(t) }
	logged := len(readLog())
	elected := tc.Value(leader(t, c))(t)
	began := time.Now()
	var probes int
	var slowest time.Duration
	var failures []error
	stop := repeat(time.Second, func(int) error {
		sent := time.Now()
		if _, err := c.API.Text(t.Context(), "/livez"); err != nil {
			failures = append(failures, fmt.Errorf("after %v: %w", sent.Sub(began), err))
		}
		probes++
		slowest = max(slowest, time.Since(sent))
		return nil
	})
	t.Cleanup(func() { tc.Must(t, stop()) })
	return func(name string) {
		tc.Must(t, stop())
		t.Logf("%s: the slowest of %d probes took %v", name, probes, slowest)
		if len(failures) > 0 {
			t.Errorf("%s: %d probes failed:\n%v", name, len(failures), errors.Join(failures...))
		}
		for _, line := range electionError.FindAll(readLog()[logged:], -1) {
			t.Errorf("%s: %s", name, line)
		}
		tc.Must(t, c.Alive())
		now := tc.Value(leader(t, c))(t)
		if now.Spec.HolderIdentity != elected.Spec.HolderIdentity || now.Spec.RenewTime == elected.Spec.RenewTime {
			t.Errorf("%s: the leader's lease was %+v, and is %+v", name, elected.Spec, now.Spec)
		}
	}
}
