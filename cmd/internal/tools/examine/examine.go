// Package examine collects the members' reports for the doctor and for the commands that judge a stop or a start.
package examine

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/survey"
	"braid/cmd/internal/tools/bench"
	"braid/gateway"
)

const notBraid = "it is not the client URL of a braid node of this version"

// Client has a command's connection settings.
type Client struct {
	Endpoints      []string
	User, Password string
	// Timeout is the time for a request, beyond that of the observation.
	Timeout time.Duration
	// Target returns an endpoint's gRPC target, and whether it uses TLS.
	Target    func(endpoint string) (target string, secure bool, err error)
	Dial      func(endpoint string) (*grpc.ClientConn, error)
	TLSConfig func() (*tls.Config, error)
	// LoginHint returns advice if an error is a refusal of the user, and otherwise "".
	LoginHint func(error) string
}

// Cluster asks the endpoints, and then the client URLs of members that those could not reach. This tells a
// partitioned or stalled node from a dead one.
func (c *Client) Cluster(ctx context.Context, warnings io.Writer) (*doctorpb.Survey, error) {
	surveys, errs := c.examineAll(ctx, c.Endpoints)
	if len(surveys) == 0 {
		return nil, errors.Join(errs...)
	}
	for _, err := range errs {
		if err != nil {
			fmt.Fprintf(warnings, "braid: %v\n", err)
		}
	}
	first, err := doctor.Merge(surveys)
	if err != nil {
		return nil, err
	}
	var missing []*doctorpb.Member
	var urls []string
	for _, m := range first.Members {
		if i := slices.IndexFunc(m.ClientUrls, c.mayFollow); m.Report == nil && i >= 0 {
			missing, urls = append(missing, m), append(urls, m.ClientUrls[i])
		}
	}
	surveys, errs = c.examineAll(ctx, urls)
	for i, err := range errs {
		if err != nil {
			missing[i].Error = err.Error()
		}
	}
	// An advertised URL such as localhost may lead elsewhere from this machine.
	surveys = slices.DeleteFunc(surveys, func(s *doctorpb.Survey) bool { return s.ClusterId != first.ClusterId })
	return doctor.Merge(append([]*doctorpb.Survey{first}, surveys...))
}

// mayFollow reports whether an advertised URL is new, and protects the password as well as the endpoints do.
func (c *Client) mayFollow(url string) bool {
	target, secure, err := c.Target(url)
	return err == nil && !slices.ContainsFunc(c.Endpoints, func(endpoint string) bool {
		given, givenSecure, err := c.Target(endpoint)
		return err == nil && (given == target || givenSecure && !secure)
	})
}

// examineAll asks endpoints concurrently. It returns the surveys received, and an error or nil for each endpoint.
func (c *Client) examineAll(ctx context.Context, endpoints []string) ([]*doctorpb.Survey, []error) {
	ctx, cancel := context.WithTimeout(ctx, survey.Observation+c.Timeout)
	defer cancel()
	if c.User != "" {
		ctx = gateway.WithPassword(ctx, c.User, c.Password)
	}
	surveys, errs := make([]*doctorpb.Survey, len(endpoints)), make([]error, len(endpoints))
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() { surveys[i], errs[i] = c.examine(ctx, endpoint) })
	}
	wg.Wait()
	return slices.DeleteFunc(surveys, func(s *doctorpb.Survey) bool { return s == nil }), errs
}

// UnavailableError is the failure of an endpoint that may respond later, unlike one that refuses the command.
type UnavailableError struct{ error }

func (e UnavailableError) Unwrap() error { return e.error }

func (c *Client) examine(ctx context.Context, address string) (*doctorpb.Survey, error) {
	conn, err := c.Dial(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	s, refusal := c.examineStarting(ctx, conn, address)
	if s != nil {
		return s, nil
	}
	if refusal != "" && conn.GetState() != connectivity.Ready {
		return nil, UnavailableError{failure.Unreachable.Errorf("%s: %s", address, refusal)}
	}
	s, err = doctorpb.NewDoctorClient(conn).Examine(ctx, &doctorpb.ExamineRequest{}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	text := status.Convert(err).Message() + c.LoginHint(err)
	if c.LoginHint(err) != "" { // waiting does not cure a refusal of the user, whatever its code
		return nil, failure.CodeOf(err).Errorf("%s: %s", address, text)
	}
	switch status.Code(err) {
	case codes.OK:
		return s, nil
	case codes.Unimplemented:
		return nil, fmt.Errorf("%s: %s", address, notBraid)
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return nil, failure.CodeOf(err).Errorf("%s: %s", address, text)
	case codes.DeadlineExceeded:
		text = "no response: the node hangs, is unreachable, or is starting"
	case codes.Unavailable:
		if reason, failed := bench.ConnectionError(text); failed {
			text = "no connection: " + reason
		}
	}
	if endpoint.Misconfigured(err) {
		return nil, failure.CodeOf(err).Errorf("%s: %s", address, text)
	}
	return nil, UnavailableError{failure.CodeOf(err).Errorf("%s: %s", address, text)}
}
