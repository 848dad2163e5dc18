package transport

import (
	"bytes"
	"context"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
	"braid/internal/raftid"
)

// scriptedStream is a client or server stream that receives fixed messages.
type scriptedStream struct {
	grpc.ClientStream
	grpc.ServerStream
	messages [][]byte
}

func (s *scriptedStream) Context() context.Context { return context.Background() }
func (s *scriptedStream) SendMsg(any) error        { return nil }
func (s *scriptedStream) RecvMsg(m any) error {
	if len(s.messages) == 0 {
		return io.EOF
	}
	message := mem.BufferSlice{mem.SliceBuffer(s.messages[0])}
	s.messages = s.messages[1:]
	return rawCodec{}.Unmarshal(message, m)
}

// FuzzIncoming covers handshakes, frames, and the streams of requests, replies and snapshots.
// A "|" separates the messages of a stream.
func FuzzIncoming(f *testing.F) {
	f.Add(hello{cluster: 1, from: 2, to: 3, terms: "t"}.encode())
	f.Add([]byte{framesVersion, byte(KindRaft), 2, 1, 2, 0, 0})
	f.Add([]byte{callsVersion, itemCall, 1, 32, 0, 1, 7, itemCancel, 1})
	f.Add([]byte{callsVersion, itemReply, 1, replyOK, 1, 7})
	f.Add([]byte{0, callsVersion, itemCall, 1, 32, 0, 1, 7, '|', 0})
	f.Add([]byte{probeTwoWay, 3, 200, 1})
	f.Add([]byte{claimDeclared, 200, 1, 7})
	f.Add([]byte{snapshotVersion, 2, 'h', '|', snapshotChunk, 'd', '|', snapshotEnd})
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := decodeHello(b); err == nil && !bytes.Equal(h.encode(), b) {
			t.Fatalf("handshake %x became %x", b, h.encode())
		}
		if c, err := decodeClaim(b); err == nil {
			if again, err := decodeClaim(encodeClaim(c)); err != nil || again != c {
				t.Fatalf("claim %+v became %+v, %v", c, again, err)
			}
		}
		checkPayload := func(payload []byte) {
			if !bytes.Contains(b, payload) {
				t.Fatalf("payload %x is not in the input", payload)
			}
		}
		_ = eachFrame(cursor.NewPieces(b), func(_ Kind, payload cursor.Pieces) { checkPayload(payload.View()) })

		tr := &Transport{cfg: Config{Calls: 2}}
		tr.calls[32] = func(_ context.Context, _ raftid.StoreID, payload []byte, _ func([]byte, error)) {
			checkPayload(payload)
		}
		tr.snapshot = func(_ context.Context, _ raftid.StoreID, _ raftid.GroupID, _ []byte, r io.Reader) error {
			_, err := io.Copy(io.Discard, r)
			if err == nil && !bytes.Contains(b, []byte{'|', snapshotEnd}) {
				t.Fatal("a snapshot without an end mark was accepted")
			}
			return err
		}
		p := &peer{t: tr, calls: new(callQueue)}
		stream := func() *scriptedStream { return &scriptedStream{messages: bytes.Split(b, []byte("|"))} }
		server := &callServer{t: tr, p: p, ctx: t.Context(), running: map[uint64]context.CancelFunc{}}
		takeReplies := func(message cursor.Pieces) error { return p.takeReplies(message.Copy()) }
		for _, handle := range []func(cursor.Pieces) error{server.receive, takeReplies} {
			for _, message := range stream().messages {
				_ = handle(cursor.NewPieces(message))
			}
			a, _ := (&sequence{id: 1}).attach()
			_ = a.receive(stream(), handle)
		}
		_, _, _ = decodeProbe(b)
		_, _ = receiveNumber(stream())
		_ = tr.serveSnapshot(p, stream())
	})
}
