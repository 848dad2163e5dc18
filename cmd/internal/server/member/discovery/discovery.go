// Package discovery finds the initial cluster in DNS SRV records or through an etcd v3 discovery service. Both use
// etcd's own packages, so records, registry keys and member IDs are the same as etcd's.
package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/srv"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3discovery"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
)

// Resolve returns a copy of cfg in which the discovered cluster replaces the discovery settings. With a discovery
// service it waits until all members have registered.
//
// etcd's packages cannot be cancelled. If ctx ends, Resolve returns and leaves the attempt running on its own copy.
func Resolve(ctx context.Context, cfg *config.Config) (*config.Config, error) {
	if err := cfg.ValidateCluster(); err != nil {
		return nil, err
	}
	find := fromService
	if cfg.Discovery.Domain != "" {
		find = fromDNS
	}
	resolved := *cfg
	done := make(chan error, 1)
	go func() { done <- find(&resolved) }()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err := <-done:
		if err != nil {
			return nil, err
		}
	}
	resolved.Discovery = config.Discovery{}
	if err := resolved.ValidateCluster(); err != nil {
		return nil, fmt.Errorf("discovered cluster %s is invalid; each member needs its own --name and peer URLs: %w", resolved.InitialCluster, err)
	}
	cfg.Log().Info("discovered initial cluster", zap.Stringer("initial-cluster", resolved.InitialCluster))
	return &resolved, nil
}

// checkTargets fails if a service has more records than the members that were found. etcd's package leaves out a member
// whose name does not resolve, and founders with different lists form separate clusters.
func checkTargets(service, domain string, found int) error {
	_, records, err := net.LookupSRV(service, "tcp", domain)
	if err == nil && len(records) == found {
		return nil
	}
	for i := 0; i < len(records) && err == nil; i++ { // only to name the cause
		_, err = net.LookupHost(records[i].Target)
	}
	err = cmp.Or(err, fmt.Errorf("%d of %d records gave a peer URL", found, len(records)))
	return fmt.Errorf("failed to resolve a founder in the SRV records of %s: %w; publish its address, or remove its record", domain, err)
}

func fromDNS(c *config.Config) error {
	// etcd's package numbers the other members from 0 for each service. Those numbers could collide with each other
	// or with the local name, which would merge two members, so others go by their address until they register.
	const local = "local"
	d := &c.Discovery
	c.InitialCluster = types.URLsMap{}
	var failures error
	for _, s := range []struct{ scheme, service string }{{"https", "etcd-server-ssl"}, {"http", "etcd-server"}} {
		if d.ServiceName != "" {
			s.service += "-" + d.ServiceName
		}
		members, err := srv.GetCluster(s.scheme, s.service, local, d.Domain, c.InitialAdvertisePeerURLs)
		failures = errors.Join(failures, err) // usually only one of the two services exists
		if len(members) > 0 && c.NewCluster() {
			err := checkTargets(s.service, d.Domain, len(members))
			if err != nil {
				return err
			}
		}
		for _, member := range members {
			label, address, _ := strings.Cut(member, "=")
			urls, err := types.NewURLs([]string{address})
			if err != nil {
				return fmt.Errorf("invalid SRV record in %s: %w", d.Domain, err)
			}
			name := urls[0].Host
			if label == local {
				name = c.Name
			}
			c.InitialCluster[name] = append(c.InitialCluster[name], urls...)
			if s.scheme == "https" && c.PeerTLS.TrustedCAFile == "" {
				// Otherwise a forged record could name any host with a publicly trusted certificate.
				c.PeerTLS.ServerName = d.Domain
			}
		}
	}
	if c.InitialCluster[c.Name] == nil {
		return errors.Join(fmt.Errorf("cannot find local etcd member %q in SRV records: no record in %s resolves to --initial-advertise-peer-urls=%s",
			c.Name, d.Domain, types.URLs(c.InitialAdvertisePeerURLs)), failures)
	}
	return nil
}

func fromService(c *config.Config) error {
	d := &c.Discovery
	user, password := d.User, d.Password
	if password == "" {
		user, password, _ = strings.Cut(user, ":")
	}
	service := &v3discovery.DiscoveryConfig{Token: d.Token, ConfigSpec: clientv3.ConfigSpec{
		Endpoints: d.Endpoints, DialTimeout: d.DialTimeout, RequestTimeout: d.RequestTimeout,
		KeepAliveTime: max(d.KeepAliveTime, 0), KeepAliveTimeout: max(d.KeepAliveTimeout, 0),
		Secure: &clientv3.SecureConfig{
			Cert: d.Cert, Key: d.Key, Cacert: d.CACert, ServerName: d.ServerName,
			InsecureTransport: !d.RequireTLS, InsecureSkipVerify: d.SkipTLSVerify,
		},
		Auth: &clientv3.AuthConfig{Username: user, Password: password, Token: d.AuthToken},
	}}
	c.InitialCluster, c.InitialClusterToken = types.URLsMap{c.Name: c.InitialAdvertisePeerURLs}, d.Token
	members, err := v3discovery.JoinCluster(c.Log(), service, types.ID(c.MemberID()), c.InitialCluster.String())
	switch {
	case errors.Is(err, v3discovery.ErrSizeNotFound), errors.Is(err, v3discovery.ErrBadSizeKey):
		return fmt.Errorf("%w: put the number of members at %q in the discovery service", err, "/_etcd/registry/"+d.Token+"/_config/size")
	case errors.Is(err, v3discovery.ErrFullCluster):
		return fmt.Errorf(`%w: use "etcdctl member add" to grow it, or a new --discovery-token for a new cluster`, err)
	case err != nil:
		return fmt.Errorf("failed to use the discovery service: %w", err)
	}
	c.InitialCluster, err = types.NewURLsMap(members)
	return err
}
