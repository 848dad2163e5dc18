package transport

// Traffic is what a message to a peer carries. A batch is one message, and its first frame decides.
type Traffic uint8

// The kinds of traffic.
const (
	TrafficFrames     Traffic = iota // Raft's batches and the order stream
	TrafficHeartbeats                // frames on a link, other than probes
	TrafficProbe                     // or the response to one
	TrafficPing                      // or the response to one
	TrafficRequest
	TrafficResponse
	TrafficSnapshot
	TrafficRelayed // forwarded between two other stores

	TrafficKinds = iota
)

// String returns a metric label.
func (k Traffic) String() string {
	return [TrafficKinds]string{"frames", "heartbeats", "probe", "ping", "request", "response", "snapshot", "relayed"}[k]
}

// Stream is the purpose of a connection to a peer.
type Stream uint8

// The streams.
const (
	StreamLink Stream = iota
	StreamFrames
	StreamCalls
	StreamSnapshot
	StreamTunnel // one hop

	StreamKinds = iota
)

// String returns a metric label.
func (s Stream) String() string {
	return [StreamKinds]string{"link", "frames", "calls", "snapshot", "tunnel"}[s]
}

var streamOfMethod = map[string]Stream{
	methodLink: StreamLink, methodFrames: StreamFrames, methodCalls: StreamCalls, methodSnapshot: StreamSnapshot, methodTunnel: StreamTunnel,
}

// trafficOf classifies a message of frames by its first header.
func trafficOf(s Stream, message []byte) Traffic {
	switch {
	case s == StreamFrames:
		return TrafficFrames
	case Kind(message[1]) == kindProbe || Kind(message[1]) == kindPadding || Kind(message[1]) == kindClaim:
		return TrafficProbe
	}
	return TrafficHeartbeats
}

func (t *Transport) countMessage(kind Traffic) {
	if t.cfg.Metrics.Message != nil {
		t.cfg.Metrics.Message(kind)
	}
}

func (p *peer) sent(kind Traffic, bytes int) {
	p.t.countMessage(kind)
	if kind != TrafficRequest { // standing.Peer says why
		p.path.sent.Add(uint64(bytes))
	}
	if kind == TrafficFrames {
		p.path.framesSent.Add(uint64(bytes))
	}
	if p.t.cfg.Metrics.Sent != nil {
		p.t.cfg.Metrics.Sent(p.id, bytes)
	}
}

func (p *peer) received(bytes int) {
	p.path.received.Add(uint64(bytes))
	p.receivedFrames(bytes)
}

// receivedFrames leaves the bytes out of Path.ReceivedBytes; standing.Peer says why.
func (p *peer) receivedFrames(bytes int) {
	if p.t.cfg.Metrics.Received != nil {
		p.t.cfg.Metrics.Received(p.id, bytes)
	}
}

// relayedStream counts what a relay sends on a hop.
type relayedStream struct {
	messageStream
	t *Transport
}

func (s relayedStream) SendMsg(m any) error {
	s.t.countMessage(TrafficRelayed)
	return s.messageStream.SendMsg(m)
}

func (t *Transport) relayed(h hop) hop { return hop{relayedStream{h.messageStream, t}, h.close} }
