package usage

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/usage/usagepb"
)

// Pacer charges a scan to a tenant's rate. *gateway.Scan is one.
type Pacer interface {
	// Await waits until a page may be read. Charge must follow if it succeeds.
	Await(context.Context) error
	Charge(bytes int64)
}

// ExplainDenial adds to a node's refusal of a prefix what a tenant may ask for. Other errors stay as they are.
func ExplainDenial(err error) error {
	if status.Code(err) != codes.PermissionDenied {
		return err
	}
	return status.Errorf(codes.PermissionDenied, "%s; name a prefix that the user may read in full, with its last slash", status.Convert(err).Message())
}

// awaitTurn waits for the query's Pacer, if it has one. It reports progress meanwhile, because a client gives up on a
// silent node.
func (c *scan) awaitTurn(ctx context.Context) error {
	if c.Pacer == nil {
		return nil
	}
	waiting, cancel := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	defer reporter.Wait()
	defer cancel()
	reporter.Go(func() {
		for task.Sleep(waiting, progressEvery) == nil {
			c.reportProgress()
		}
	})
	return c.Pacer.Await(ctx)
}

// charge ends a turn. p is nil if nothing was read.
func (c *scan) charge(p *usagepb.Page) {
	if c.Pacer != nil {
		c.Pacer.Charge(max(p.GetBytes(), p.GetKeys()*pageUnitBytes)) // release 0.9 reports only the keys
	}
}

// reportProgress calls Progress, unless it has lately.
func (c *scan) reportProgress() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Progress != nil && time.Since(c.told) >= progressEvery {
		c.told = time.Now()
		c.Progress(&usagepb.Report{Progress: &c.progress})
	}
}
