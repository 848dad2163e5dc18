package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/survey"
	"braid/cmd/internal/tools/bench"
	"braid/gateway"
)

// exitStatus ends a command that has already printed its result.
type exitStatus int

func (s exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

const (
	exitWarning  exitStatus = 3
	exitCritical exitStatus = 4
)

const notBraid = "it is not the client URL of a braid node of this version"

func doctorCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use: "doctor", Short: "examine every node and say what is wrong and what to run next", Args: exactArgs(0),
		Long: `Every node observes itself for two seconds. The doctor prints what is wrong, with the evidence
and the next command to run. It changes nothing and needs no quorum.

Exit status: 0 healthy, 1 no node could be examined, 2 usage error, 3 warnings, 4 critical findings.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.environment(cmd.Flags()); err != nil {
				return err
			}
			if err := f.identify(cmd); err != nil {
				return err
			}
			s, err := f.examineCluster(cmd.Context(), cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			d := doctor.Diagnose(s)
			if err := printDiagnosis(cmd.OutOrStdout(), f.output, &d); err != nil {
				return err
			}
			switch d.Status {
			case doctor.Critical:
				return exitCritical
			case doctor.Warning:
				return exitWarning
			}
			return nil
		},
	}
	f.register(cmd)
	cmd.PersistentFlags().Lookup("endpoints").Usage = "client addresses of the nodes, all asked at once"
	cmd.PersistentFlags().Lookup("dial-timeout").Usage = "time for connecting, added to --command-timeout"
	return cmd
}

// examineCluster asks the endpoints, and then the client URLs of members that those could not reach. This tells a
// partitioned or stalled node from a dead one.
func (f *clientFlags) examineCluster(ctx context.Context, warnings io.Writer) (*doctorpb.Survey, error) {
	surveys, errs := f.examineAll(ctx, f.endpoints)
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
		if i := slices.IndexFunc(m.ClientUrls, f.mayFollow); m.Report == nil && i >= 0 {
			missing, urls = append(missing, m), append(urls, m.ClientUrls[i])
		}
	}
	surveys, errs = f.examineAll(ctx, urls)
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
func (f *clientFlags) mayFollow(url string) bool {
	target, secure, err := f.target(url)
	return err == nil && !slices.ContainsFunc(f.endpoints, func(endpoint string) bool {
		given, givenSecure, err := f.target(endpoint)
		return err == nil && (given == target || givenSecure && !secure)
	})
}

// examineAll asks endpoints concurrently. It returns the surveys received, and an error or nil for each endpoint.
func (f *clientFlags) examineAll(ctx context.Context, endpoints []string) ([]*doctorpb.Survey, []error) {
	ctx, cancel := context.WithTimeout(ctx, survey.Observation+f.timeout+f.dialTimeout)
	defer cancel()
	if f.user != "" {
		ctx = gateway.WithPassword(ctx, f.user, f.password)
	}
	surveys, errs := make([]*doctorpb.Survey, len(endpoints)), make([]error, len(endpoints))
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() { surveys[i], errs[i] = f.examine(ctx, endpoint) })
	}
	wg.Wait()
	return slices.DeleteFunc(surveys, func(s *doctorpb.Survey) bool { return s == nil }), errs
}

// unavailableError is the failure of an endpoint that may respond later, unlike one that refuses the command.
type unavailableError struct{ error }

func (f *clientFlags) examine(ctx context.Context, address string) (*doctorpb.Survey, error) {
	conn, err := f.dialWithin(address, 0)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	s, refusal := f.examineStarting(ctx, conn, address)
	if s != nil {
		return s, nil
	}
	if refusal != "" && conn.GetState() != connectivity.Ready {
		return nil, unavailableError{fmt.Errorf("%s: %s", address, refusal)}
	}
	s, err = doctorpb.NewDoctorClient(conn).Examine(ctx, &doctorpb.ExamineRequest{}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	text := withLoginHint(err)
	if loginHint(err) != "" { // waiting does not cure a refusal of the user, whatever its code
		return nil, fmt.Errorf("%s: %s", address, text)
	}
	switch status.Code(err) {
	case codes.OK:
		return s, nil
	case codes.Unimplemented:
		return nil, fmt.Errorf("%s: %s", address, notBraid)
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return nil, fmt.Errorf("%s: %s", address, text)
	case codes.DeadlineExceeded:
		text = "no response: the node hangs, is unreachable, or is starting"
	case codes.Unavailable:
		if reason, failed := bench.ConnectionError(text); failed {
			text = "no connection: " + reason
		}
	}
	if endpoint.Misconfigured(err) {
		return nil, fmt.Errorf("%s: %s", address, text)
	}
	return nil, unavailableError{fmt.Errorf("%s: %s", address, text)}
}

func printDiagnosis(w io.Writer, format string, d *doctor.Diagnosis) error {
	if format == "json" {
		return printJSON(w, d)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "cluster %s: %s, %s, revision %d\n\n", d.ClusterID, doctor.Count(len(d.Nodes), "node"), doctor.Count(d.Regions, "region"), d.Revision)
	if d.Standby != nil {
		fmt.Fprintf(&out, "standby: %s\n\n", d.Standby.Summary)
	}
	var rows [][]string
	for _, n := range d.Nodes {
		figures := slices.Repeat([]string{"-"}, 8)
		if f := n.Figures; f != nil {
			latency := "-"
			if f.SyncSeconds > 0 {
				latency = time.Duration(f.SyncSeconds * float64(time.Second)).Round(10 * time.Microsecond).String()
			}
			figures = []string{fmt.Sprint(f.Replicas), fmt.Sprint(f.Leaders), fmt.Sprint(f.Committed), fmt.Sprint(f.Ordered), fmt.Sprint(f.Applied),
				latency, fmt.Sprintf("%.0f%%", 100*f.DiskShare), cmp.Or(doctor.Printable(f.Version), "unknown")}
		}
		rows = append(rows, append([]string{n.Name, n.Health}, figures...))
	}
	if err := table(&out, "NODE HEALTH REPLICAS LEADERS COMMITTED ORDERED APPLIED WAL-SYNC DISK RELEASE", rows); err != nil {
		return err
	}
	if d.Copying != nil {
		fmt.Fprintf(&out, "\n%s\n", d.Copying.Summary)
	}
	if len(d.Findings) == 0 {
		out.WriteString("\nNo findings.\n")
	}
	for _, f := range d.Findings {
		fmt.Fprintf(&out, "\n%s %s (%s): %s\n", strings.ToUpper(string(f.Severity)), f.Code, f.Area, f.Summary)
		for _, line := range f.Evidence {
			fmt.Fprintf(&out, "  - %s\n", line)
		}
		for _, step := range f.Next {
			fmt.Fprintf(&out, "  %s\n    %s\n", step.Advice, step.Command)
		}
	}
	_, err := io.WriteString(w, out.String())
	return err
}
