package statefulset

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/stopcheck"
)

// restartPatience is how long the checks are repeated. A new pod's DNS and network policy may lag behind its start.
var restartPatience = 15 * time.Second

// restartCheck decides whether the controller may restart some pods. It takes the highest first and waits for each,
// but does not look at the lower ones.
type restartCheck struct {
	connect Connect
	// pods are the client URLs, in order.
	pods      []Address
	readyPort uint16
	// resizing is set if members are to be removed first, so that the present placement does not count.
	resizing bool
	log      *zap.Logger
}

func (c *restartCheck) await(ctx context.Context) error {
	for start := time.Now(); len(c.pods) > 1; {
		err := c.attempt(ctx)
		if err == nil {
			break
		}
		if time.Since(start) >= restartPatience || task.Sleep(ctx, retryInterval) != nil {
			return fmt.Errorf("%w; restarting another pod could lose the quorum; if this upgrade is the repair, set upgrade.allowUnready", err)
		}
	}
	return nil
}

// attempt asks for readiness first, which needs no credentials. The hook has those of the new values, and the cluster
// does not accept them if this upgrade enables TLS or brings the password.
func (c *restartCheck) attempt(ctx context.Context) error {
	lower, highest := c.pods[:len(c.pods)-1], c.pods[len(c.pods)-1]
	for _, pod := range lower {
		if err := checkReady(ctx, pod, c.readyPort); err != nil {
			return err
		}
	}
	if c.resizing {
		return nil
	}
	survey, err := c.connect.examine(ctx, lower[0])
	if err != nil {
		c.log.Warn("failed to examine the cluster; relying on the readiness of the pods", zap.Error(err))
		return nil
	}
	if checkReady(ctx, highest, c.readyPort) != nil {
		return checkStops(survey, []Address{highest}) // the others follow only once it is ready
	}
	return checkStops(survey, c.pods)
}

// checkStops applies "braid store ok-to-stop" to each pod alone. It accepts an outage that no waiting would avoid.
func checkStops(survey *doctorpb.Survey, pods []Address) error {
	for _, m := range survey.Members {
		if !slices.ContainsFunc(pods, func(pod Address) bool { return pod.ordinalOf(m.PeerUrls) == pod.Ordinal }) {
			continue
		}
		if v := stopcheck.Check(survey, []uint64{m.Id}); !v.OK && !v.Hopeless {
			return errors.New(v.Summary())
		}
	}
	return nil
}

func (connect Connect) examine(ctx context.Context, via Address) (survey *doctorpb.Survey, err error) {
	err = connect.call(ctx, via, doctor.Observation+changeTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		survey, err = doctorpb.NewDoctorClient(conn).Examine(ctx, &doctorpb.ExamineRequest{}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		return err
	})
	return survey, err
}

func checkReady(ctx context.Context, pod Address, port uint16) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // as the chart's readiness probe
	defer cancel()
	pod.Scheme, pod.Port = "http", fmt.Sprint(port)
	resp, err := get(ctx, pod, "/readyz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s is not ready", pod.Pod())
	}
	return nil
}
