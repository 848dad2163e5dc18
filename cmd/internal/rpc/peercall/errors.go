package peercall

import (
	"errors"
	"fmt"

	"braid/raftstore/transport"
	"braid/region/regionpb"
	"braid/router"
)

// RouterError translates a call's error for the router. A request that was not sent may be repeated, unless it is too
// large for any connection: the client then gets that refusal.
func RouterError(err error) error {
	if err == nil {
		return nil
	}
	ce, ok := errors.AsType[*transport.CallError](err)
	switch {
	case !ok || ce.Sent:
		return err
	case errors.Is(err, transport.ErrTooLarge):
		return fmt.Errorf("%w: %w", regionpb.ErrorOf(regionpb.TooLarge), err)
	}
	return fmt.Errorf("%w: %w", router.ErrNotSent, err)
}
