package remote

import "braid/watchsvc"

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ watchsvc.IdleSource        = (*segment)(nil)
	_ watchsvc.CollectedSource   = (*segment)(nil)
	_ watchsvc.RemoteSource      = (*segment)(nil)
	_ watchsvc.PolledSource      = (*segment)(nil)
	_ watchsvc.OnceAwaitedSource = (*segment)(nil)
	_ watchsvc.HistoryLocator    = (*Service)(nil)
)
