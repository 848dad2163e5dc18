package gateway_test

import (
	"bytes"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"braid/gateway"
)

// The settings are those of real clients. Status 415 shows that a connection has gRPC's own, faster transport.
func TestSettingsChooseTheServer(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.HostWhitelist = []string{"only.without.tls"} })
	cert, pool := certificate(t, "")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() {
		served <- f.server.Serve(l, gateway.Port{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
	}()
	defer func() {
		l.Close()
		<-served
	}()
	for _, tc := range []struct{ client, settings, status string }{
		{"HAProxy 2.6", "000200000000 000800000001 000300000064", "200"},
		{"curl 7.88", "000300000064 000402000000 000200000000", "200"},
		{"grpc-go", "", "415"},
		{"grpc-go with large limits", "000401000000 000601000000", "415"},
		{"grpc-js 1.14", "00040000ffff", "415"},
		{"gRPC's C core 1.51", "000200000000 000300000000 0004003fffff 0005003fffff 000600002000 fe0300000001", "415"},
	} {
		conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{RootCAs: pool, NextProtos: []string{"h2"}})
		if err != nil {
			t.Fatal(err)
		}
		if status, err := versionStatus(conn, tc.settings); err != nil || status != tc.status {
			t.Errorf("%s: status %s, %v; want %s", tc.client, status, err, tc.status)
		}
		conn.Close()
	}
}

// versionStatus opens HTTP/2 with settings in hexadecimal, and gets /version.
func versionStatus(conn net.Conn, settings string) (string, error) {
	payload, err := hex.DecodeString(strings.ReplaceAll(settings, " ", ""))
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for name, value := range map[string]string{":method": "GET", ":scheme": "https", ":authority": "braid", ":path": "/version"} {
		err = errors.Join(err, encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	framer := http2.NewFramer(conn, conn)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, writeErr := io.WriteString(conn, http2.ClientPreface)
	err = errors.Join(err, writeErr,
		conn.SetDeadline(time.Now().Add(time.Minute)),
		framer.WriteRawFrame(http2.FrameSettings, 0, 0, payload),
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true}))
	for err == nil {
		var frame http2.Frame
		frame, err = framer.ReadFrame()
		if headers, ok := frame.(*http2.MetaHeadersFrame); ok {
			return headers.PseudoValue("status"), nil
		}
	}
	return "", err
}
