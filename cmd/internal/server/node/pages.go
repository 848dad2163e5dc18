package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"braid/cmd/internal/base/config/logbudget"
	"braid/gateway"
)

// pages holds the servers that run from the moment the ports are bound, so that probes get responses throughout a start.
type pages struct {
	front   *gateway.Front // of the client ports
	servers []*http.Server // of --listen-metrics-urls; written by the start only
}

// stop waits for requests in progress; it may be called more than once.
func (p *pages) stop(ctx context.Context) error {
	var errs []error
	for _, srv := range p.servers {
		errs = append(errs, srv.Shutdown(ctx))
	}
	return errors.Join(errs...)
}

func (n *Node) servePorts(clients []clientPort, metrics []boundListener) {
	front := gateway.NewFront(n.log, n.cfg.HostWhitelist)
	n.pages.front = front
	var wg sync.WaitGroup // these outlive the node's other goroutines
	for _, l := range clients {
		wg.Go(func() {
			if err := front.Serve(l.Listener, l.port); err != nil && n.tasks.Context().Err() == nil {
				n.fail(fmt.Errorf("serving clients on %s: %w", l.Addr(), err))
			}
		})
	}
	for _, l := range metrics {
		srv := &http.Server{Handler: front.MetricsHandler(), ReadHeaderTimeout: 10 * time.Second, ErrorLog: logbudget.HTTPErrors(n.log)}
		n.pages.servers = append(n.pages.servers, srv)
		wg.Go(func() {
			if err := srv.Serve(l.Listener); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
				n.fail(fmt.Errorf("serving metrics on %s: %w", l.Addr(), err))
			}
		})
	}
	n.onClose(func(ctx context.Context) error {
		front.Close(ctx)
		err := n.pages.stop(ctx)
		wg.Wait()
		return err
	})
}
