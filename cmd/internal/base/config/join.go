package config

import (
	"errors"
	"net/url"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Join names the running cluster to which a node without data adds itself.
type Join struct {
	Endpoints []url.URL
	// TLS holds the flags as they were given. Read it through Config.JoinTLS.
	TLS transport.TLSInfo
	// User is NAME, or NAME:PASSWORD if no other field has the password. Read it through Credentials.
	User         string
	Password     string
	PasswordFile string
	// AfterRemoval allows the name of a member that the cluster has removed.
	AfterRemoval bool
}

// Enabled reports whether --join was given.
func (j *Join) Enabled() bool { return len(j.Endpoints) > 0 }

// Credentials returns the user and the password, which it may read from a file.
func (j *Join) Credentials() (user, password string, err error) {
	if j.Password != "" {
		return j.User, j.Password, nil
	}
	return readCredentials(j.User, j.PasswordFile, "--join-password-file")
}

// PasswordHint says what looks wrong with a password from a file, for when a login fails.
func (j *Join) PasswordHint(password string) string {
	return passwordHint(password, j.PasswordFile, "--join-password-file")
}

// JoinTLS returns the settings for connecting to --join. The node's own CA and certificate are the defaults.
func (c *Config) JoinTLS() transport.TLSInfo {
	info, own := c.Join.TLS, &c.ClientTLS
	if info.TrustedCAFile == "" {
		info.TrustedCAFile = own.TrustedCAFile
	}
	if info.CertFile == "" {
		info.CertFile, info.KeyFile, info.ClientCertFile, info.ClientKeyFile = own.CertFile, own.KeyFile, own.ClientCertFile, own.ClientKeyFile
	}
	return info
}

// check applies only to a first start, so that the flags can be removed in any order afterwards.
func (j *Join) check() error {
	switch {
	case !j.Enabled() && (j.User != "" || j.Password != "" || j.PasswordFile != "" || j.AfterRemoval || hasTLSSettings(&j.TLS) || j.TLS.KeyFile != ""):
		return errors.New("the other --join flags need --join; without it, the node would found a new cluster")
	case (j.TLS.CertFile == "") != (j.TLS.KeyFile == ""):
		return errors.New("--join-cert and --join-key must be given together")
	case j.Password != "" && j.PasswordFile != "":
		return errors.New("--join-password and --join-password-file exclude each other")
	case j.User == "" && (j.Password != "" || j.PasswordFile != ""):
		return errors.New("a password for --join needs --join-user")
	case j.User != "" && j.Password == "" && j.PasswordFile == "" && !strings.Contains(j.User, ":"):
		return errors.New("--join-user needs a password: add --join-password-file, or write NAME:PASSWORD")
	}
	return nil
}
