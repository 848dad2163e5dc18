package standby

import (
	"errors"
	"fmt"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/internal/config"
	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/trust"
)

// SourceConfig reads the files that the flags name.
func SourceConfig(flags *config.Standby, log *zap.Logger) (c changes.Config, err error) {
	if !flags.Enabled() {
		return c, nil
	}
	if c.User, c.Password, err = flags.Credentials(); err != nil {
		return c, err
	}
	tls, err := flags.TLS.ClientConfig()
	if err != nil {
		return c, fmt.Errorf("--standby-cacert, --standby-cert or --standby-key: %w", err)
	}
	secure := trust.Credentials(tls, flags.TLS.TrustedCAFile, log)
	for _, u := range flags.Source {
		c.Endpoints = append(c.Endpoints, u.String())
	}
	c.Dial = func(endpoint string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		scheme, address, _ := strings.Cut(endpoint, "://")
		target, creds := "passthrough:///"+address, insecure.NewCredentials()
		if scheme == "unix" || scheme == "unixs" {
			target = "unix:" + address
		}
		if scheme == "https" || scheme == "unixs" {
			creds = secure
		}
		return grpc.NewClient(target, append(options, grpc.WithTransportCredentials(creds))...)
	}
	return c, nil
}

// refusesLogin reports whether the source runs, but does not let the standby in.
func refusesLogin(err error) bool {
	return err != nil && (changes.Denied(err) || strings.Contains(err.Error(), "tls: ")) // gRPC keeps only the text of a failed handshake
}

// describe returns an error as valid UTF-8, with advice on the usual mistakes in the flags.
func describe(err error) string {
	text := strings.ToValidUTF8(err.Error(), "?")
	switch {
	case errors.Is(err, changes.ErrOtherCluster):
		return text + " (if --standby-of names a proxy, switch that back to the source, and name the source's members instead)"
	case changes.Denied(err):
		return text + " (--standby-user or --standby-cert must name a user with the root role)"
	case strings.Contains(text, "unknown service") || strings.Contains(text, "http2: frame too large"):
		return text + " (is it a client URL, with the right scheme?)"
	}
	return text
}
