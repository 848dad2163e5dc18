package examine

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/statuspage"
	"braid/gateway"
)

// handshakePatience is how long a gRPC handshake may take before the node is assumed to be starting.
const handshakePatience = 500 * time.Millisecond

// examineStarting asks over HTTP for as long as the gRPC handshake is pending: a node completes none before it has
// had a quorum. Without a survey, it returns the last reason that the node gave, if any.
func (c *Client) examineStarting(ctx context.Context, conn *grpc.ClientConn, address string) (_ *doctorpb.Survey, reason string) {
	for endpoint.HandshakePending(ctx, conn, handshakePatience) {
		code, body, err := c.getSurvey(ctx, address)
		if err != nil {
			break // the gRPC call reports connection failures
		}
		if code == http.StatusOK {
			s := &doctorpb.Survey{}
			if err := proto.Unmarshal(body, s); err != nil || len(s.Members) == 0 {
				return nil, notBraid
			}
			return s, ""
		}
		reason = fmt.Sprintf("%.300s", doctor.Printable(strings.TrimSpace(string(body))))
		if code != http.StatusServiceUnavailable {
			break
		}
	}
	return nil, reason
}

func (c *Client) getSurvey(ctx context.Context, endpoint string) (code int, body []byte, err error) {
	target, secure, err := c.Target(endpoint)
	if err != nil {
		return 0, nil, err
	}
	transport := &http.Transport{DisableKeepAlives: true}
	u := url.URL{Scheme: "http", Host: strings.TrimPrefix(target, "passthrough:///"), Path: statuspage.SurveyPath}
	if socket, ok := strings.CutPrefix(target, "unix:"); ok {
		u.Host = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}
	}
	if secure {
		u.Scheme = "https"
		transport.TLSClientConfig, err = c.TLSConfig()
		if err != nil {
			return 0, nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set(gateway.ProgramHeader, "doctor")
	if c.User != "" {
		req.SetBasicAuth(c.User, c.Password)
	}
	resp, err := transport.RoundTrip(req) // follows no redirect, so the password goes nowhere else
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}
