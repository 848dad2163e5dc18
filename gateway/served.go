package gateway

// Served is what a gateway has done for its clients since its start.
type Served struct {
	Requests       int64 // calls, and messages received on streams
	WatchResponses int64 // with events
}

// Served returns the server's totals.
func (s *Server) Served() Served {
	return Served{Requests: s.requests.Load(), WatchResponses: int64(s.cfg.Watches.Stats().Responses)}
}
