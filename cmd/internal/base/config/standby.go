package config

import (
	"errors"
	"net/url"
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
	// AcceptOutdatedUsers is a flag of the node, because no user can be trusted to decide it.
	AcceptOutdatedUsers bool
}

// Enabled reports whether --standby-of was given.
func (s *Standby) Enabled() bool { return len(s.Source) > 0 }

// Credentials returns the user and the password, which it may read from a file.
func (s *Standby) Credentials() (user, password string, err error) {
	return readCredentials(s.User, s.PasswordFile, "--standby-password-file")
}

// PasswordHint says what looks wrong with a password from a file, for when a login fails.
func (s *Standby) PasswordHint(password string) string {
	return passwordHint(password, s.PasswordFile, "--standby-password-file")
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
	}
	return nil
}
