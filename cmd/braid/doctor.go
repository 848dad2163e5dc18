package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/tools/examine"
)

// exitStatus ends a command that has already printed its result.
type exitStatus int

func (s exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

const (
	exitWarning  exitStatus = 3
	exitCritical exitStatus = 4
)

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
			s, err := f.examiner().Cluster(cmd.Context(), cmd.ErrOrStderr())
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

func (f *clientFlags) examiner() *examine.Client {
	return &examine.Client{
		Endpoints: f.endpoints, User: f.user, Password: f.password, Timeout: f.timeout + f.dialTimeout,
		Target: f.target, TLSConfig: f.tlsConfig, LoginHint: loginHint,
		Dial: func(address string) (*grpc.ClientConn, error) { return f.dialWithin(address, 0) },
	}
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
	header := "NODE HEALTH REPLICAS LEADERS COMMITTED ORDERED APPLIED WAL-SYNC DISK RELEASE"
	zoned := slices.ContainsFunc(d.Nodes, func(n doctor.Node) bool { return n.Zone != "" })
	if zoned {
		header += " ZONE"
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
		if zoned {
			figures = append(figures, cmp.Or(n.Zone, "-"))
		}
		rows = append(rows, append([]string{n.Name, n.Health}, figures...))
	}
	if err := table(&out, header, rows); err != nil {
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
