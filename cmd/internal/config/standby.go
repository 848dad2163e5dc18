package config

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Standby names the cluster that a standby follows.
type Standby struct {
	Source []url.URL
	TLS    transport.TLSInfo
	// User is NAME or NAME:PASSWORD. Read it through Credentials.
	User         string
	PasswordFile string
}

// Enabled reports whether --standby-of was given.
func (s *Standby) Enabled() bool { return len(s.Source) > 0 }

// Credentials returns the user and the password, which it may read from a file.
func (s *Standby) Credentials() (user, password string, err error) {
	if s.PasswordFile == "" {
		user, password, _ = strings.Cut(s.User, ":")
		return user, password, nil
	}
	data, err := os.ReadFile(s.PasswordFile)
	if err != nil {
		return "", "", fmt.Errorf("--standby-password-file: %w", err)
	}
	return s.User, strings.TrimRight(strings.TrimPrefix(string(data), "\ufeff"), "\r\n"), nil
}

func (c *Config) checkStandby() error {
	s := &c.Standby
	switch {
	case !s.Enabled() && (s.User != "" || s.PasswordFile != "" || s.TLS.CertFile != "" || s.TLS.KeyFile != "" || s.TLS.TrustedCAFile != "" || s.TLS.InsecureSkipVerify):
		return errors.New("the other --standby flags need --standby-of")
	case !s.Enabled():
	case (s.TLS.CertFile == "") != (s.TLS.KeyFile == ""):
		return errors.New("--standby-cert and --standby-key must be given together")
	case s.User == "" && s.PasswordFile != "":
		return errors.New("--standby-password-file needs --standby-user")
	case s.User != "" && s.PasswordFile == "" && !strings.Contains(s.User, ":"):
		return errors.New("--standby-user needs a password: add --standby-password-file, or write NAME:PASSWORD")
	case len(c.SplitKeys) > 0:
		return errors.New(`--standby-of and --region-split-keys exclude each other: a standby is one group; run "braid region split" after its promotion`)
	case c.CommittedOrder:
		return errors.New("--standby-of and --experimental-committed-order exclude each other")
	}
	return nil
}
