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

// passwordHint says what looks wrong with a password that was read from a file, or returns "". Spaces are not removed,
// because a password may have them.
func passwordHint(password, file, fileFlag string) string {
	switch {
	case file == "":
	case password == "":
		return fileFlag + " is empty"
	case strings.TrimSpace(password) != password:
		return fileFlag + " has spaces or blank lines around the password, which count as part of it"
	case strings.ContainsAny(password, "\r\n"):
		return fileFlag + " has several lines, which all count as the password"
	}
	return ""
}
