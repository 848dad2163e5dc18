package node

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/writable"
	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/server/listeners"
	"braid/cmd/internal/server/member/peering"
	"braid/cmd/internal/server/standby"
	"braid/gateway/auth"
	"braid/raftstore/transport"
)

// Check runs the checks of a start that need neither the node's ports nor the lock of its data directory, and changes
// nothing. It returns what a start would refuse, and logs what it would warn of. cfg cannot be started afterwards.
func Check(ctx context.Context, cfg *config.Config, log *zap.Logger) error {
	if err := Validate(cfg); err != nil {
		return err
	}
	errs := []error{cfg.DryRun(log)}
	n := &Node{cfg: cfg, log: log}
	planMemory(cfg, log)
	dial, dialErr := n.dialConfig()
	if _, err := standby.SourceConfig(&cfg.Standby, log); err != nil { // a promoted cluster starts without its source
		log.Warn("the standby could not connect to its source", zap.Error(err))
	}
	tlsErr := errors.Join(checkListeners(cfg), dialErr)
	if tlsErr == nil {
		files := func() []trust.File { return cfg.VerifiedFiles(slices.ContainsFunc(cfg.ListenPeerURLs, config.Secure)) }
		trust.Certificates{Logger: log, Loaded: cfg.TLSFiles(), Files: files}.Warn(time.Now())
	}
	return errors.Join(append(errs, tlsErr, auth.CheckToken(cfg.AuthToken), checkDataDir(ctx, n, dial))...)
}

func checkListeners(cfg *config.Config) error {
	p := &ports{cfg: cfg}
	load := func(urls []url.URL, info *etcdtransport.TLSInfo) (err error) {
		if i := slices.IndexFunc(urls, config.Secure); i >= 0 && !info.Empty() { // empty: a start would generate it
			_, err = p.serverTLS(urls[i], info)
		}
		return err
	}
	clients := slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs, cfg.ListenMetricsURLs)
	return errors.Join(listeners.CheckAddresses(cfg), load(clients, &cfg.ClientTLS), load(cfg.ListenPeerURLs, &cfg.PeerTLS))
}

// checkDataDir follows openDataDir up to the first step that would rewrite the directory.
func checkDataDir(ctx context.Context, n *Node, dial transport.Config) error {
	cfg := n.cfg
	if err := checkFounding(cfg); err != nil {
		return err
	}
	if err := writable.Dir(cfg.DataDir); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	recovering, err := recovery.Committed(cfg.DataDir)
	if err != nil {
		return err
	}
	if recovering || cfg.ForceNewCluster {
		n.log.Warn("a start would recover the data directory as a new cluster; it was not checked further")
		return nil
	}
	walMoved, err := datadir.CheckWAL(cfg.DataDir, cfg.WALDir)
	if err != nil {
		return err
	}
	if _, err := foundsStandby(cfg); err != nil {
		return err
	}
	importing, err := etcdImport(cfg, n.log).Needed()
	if importing {
		n.log.Warn("a start would import etcd's files from the data directory; they were not checked")
	}
	if importing || err != nil {
		return err
	}
	if err := n.readRestored(); err != nil {
		return err
	}
	startup := startupOf(cfg, n.restored, dial)
	startup.WALMoved = walMoved
	id, err := startup.Check(ctx)
	if id != nil {
		peering.LogIgnored(peeringConfig(cfg, *id, n.log))
	}
	return err
}
