package config

import (
	"fmt"
	"net/url"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/notation"
)

// This file has what the flags of --standby-of and --join share: both make the node a client of a cluster.

func hasTLSSettings(t *transport.TLSInfo) bool {
	return t.CertFile != "" || t.TrustedCAFile != "" || t.InsecureSkipVerify
}

// addSchemes completes endpoints once all flags are known.
func addSchemes(endpoints []url.URL, t transport.TLSInfo) {
	for i, u := range endpoints {
		if u.Scheme == "" {
			endpoints[i].Scheme = endpoint.DefaultScheme(hasTLSSettings(&t))
		}
	}
}

// readCredentials splits NAME:PASSWORD, unless the flag fileFlag has named a file with the password.
func readCredentials(login, file, fileFlag string) (user, password string, err error) {
	if file == "" {
		user, password, _ = strings.Cut(login, ":")
		return user, password, nil
	}
	text, err := notation.ReadText(file)
	if err != nil {
		return "", "", fmt.Errorf("%s: %w", fileFlag, err)
	}
	return login, strings.TrimRight(text, "\r\n"), nil
}
