package config

import (
	"errors"
	"time"
)

// Discovery says where a member without data finds the initial cluster, in place of --initial-cluster.
type Discovery struct {
	// DNS SRV records.
	Domain, ServiceName string

	// An etcd v3 discovery service.
	Endpoints                       []string
	Token                           string
	DialTimeout, RequestTimeout     time.Duration
	KeepAliveTime, KeepAliveTimeout time.Duration // negative: off
	RequireTLS, SkipTLSVerify       bool
	Cert, Key, CACert, ServerName   string
	User, Password, AuthToken       string

	// V2URL is the unsupported v2 discovery. Ignoring it would make every member found a cluster of its own.
	V2URL string
}

// Enabled reports whether the initial cluster is discovered.
func (d *Discovery) Enabled() bool { return d.Domain != "" || len(d.Endpoints) > 0 }

// checkDiscovery uses etcd's error texts.
func (c *Config) checkDiscovery() error {
	switch d := &c.Discovery; {
	case d.Enabled() && c.InitialCluster != nil, d.Domain != "" && len(d.Endpoints) > 0:
		return errors.New(`multiple discovery or bootstrap flags are set. Choose one of "initial-cluster", "discovery-endpoints" or "discovery-srv"`)
	case (d.Token != "") != (len(d.Endpoints) > 0):
		return errors.New("both --discovery-token and --discovery-endpoints must be set")
	case d.ServiceName != "" && d.Domain == "" && len(c.InitialCluster) == 1:
		return errors.New("--discovery-srv-name requires --discovery-srv")
	}
	return nil
}
