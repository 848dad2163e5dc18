package gateway

// Served is what a gateway has done for its clients since its start.
type Served struct {
	Requests int64 // calls, and messages received on streams
	Events   int64 // sent to watchers
}

// Served returns the server's totals.
func (s *Server) Served() Served {
	served := Served{Requests: s.requests.Load()}
	if s.cfg.Watches != nil {
		served.Events = int64(s.cfg.Watches.Stats().Events)
	}
	return served
}
