// Package embed runs a Braid node inside another Go program, in the manner of etcd's embed package.
//
// A process may run several nodes. Unlike the braid command, a node leaves signals, the Go garbage collector and
// timer slack to the host program.
package embed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/server/node"
)

// stopTimeout bounds leadership transfer and the wait for running requests.
const stopTimeout = 10 * time.Second

// Server is an embedded node. Its methods are safe for concurrent use.
type Server struct {
	cancel  context.CancelFunc
	ready   chan struct{}
	failed  chan error
	stopped chan struct{}
	stopErr error // set before stopped is closed
}

// Start validates the configuration, binds the ports and locks the data directory. Recovery and the wait for a
// quorum continue in the background, so wait on both ReadyNotify and Err.
func Start(c *Config) (*Server, error) {
	p, err := c.parse()
	if err != nil {
		return nil, err
	}
	cfg := p.Config
	if err := node.Validate(cfg); err != nil {
		return nil, err
	}
	log, closeLog := c.Logger, func() {}
	if log == nil {
		if log, closeLog, err = cfg.BuildLogger(); err != nil {
			return nil, err
		}
	}
	for _, n := range p.Notices {
		log.Log(n.Level, n.Text, n.Fields...)
	}
	log, flushLog := logbudget.Limit(log)
	if err := cfg.Prepare(log); err != nil {
		closeLog()
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	s := &Server{cancel: cancel, ready: make(chan struct{}), failed: make(chan error, 1), stopped: make(chan struct{})}
	bound := make(chan struct{})
	go func() {
		defer close(s.stopped)
		defer close(s.failed)
		defer closeLog()
		defer flushLog()
		s.run(ctx, cfg, func() { close(bound) })
	}()
	select {
	case <-bound:
		return s, nil
	case err := <-s.failed:
		return nil, errors.Join(err, s.Close())
	}
}

func (s *Server) run(ctx context.Context, cfg *config.Config, bound func()) {
	bound, ready := sync.OnceFunc(bound), sync.OnceFunc(func() { close(s.ready) })
	for {
		n, err := node.StartNotify(ctx, cfg, bound)
		if err != nil {
			if ctx.Err() == nil {
				s.failed <- err
			}
			return
		}
		ready()
		var cause error
		restart := false
		select {
		case cause = <-n.Done():
			if restart = errors.Is(cause, repair.ErrRestart) && !cfg.ForceNewCluster; !restart {
				s.failed <- cause
			}
		case <-ctx.Done():
		}
		stopCtx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		err = n.Stop(stopCtx)
		cancel()
		if !restart {
			s.stopErr = err
			return
		}
		if incomplete := datadir.CheckRestart(cfg.DataDir); incomplete != nil {
			s.stopErr = err
			s.failed <- fmt.Errorf("%w; failed to restart: %w", cause, incomplete)
			return
		}
		cfg.Log().Warn("restarting to repair corrupt data", zap.NamedError("stop-error", err))
	}
}

// ReadyNotify returns a channel that is closed when the node has reached a quorum and serves clients.
func (s *Server) ReadyNotify() <-chan struct{} { return s.ready }

// Err returns a channel that delivers the error if the node fails or its member is removed. The node then stops by
// itself. The channel is closed once the node has stopped.
func (s *Server) Err() <-chan error { return s.failed }

// Close stops the node, ready or not, and releases its ports and data directory. It may be called more than once.
func (s *Server) Close() error {
	s.cancel()
	<-s.stopped
	return s.stopErr
}
