package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	gw "github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// drainTime is how long the rest of a refused request is discarded. Many clients read the response
// only when they have sent everything.
const drainTime = 10 * time.Second

// jsonBytesMax bounds one JSON message. Base64 and field names make it larger than its gRPC form.
func (s *Server) jsonBytesMax() int64 { return 2 * int64(s.cfg.MaxRequestBytes+grpcOverheadBytes) }

func jsonTooLarge(limit int64) error {
	return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (JSON body over %d bytes)", limit)
}

type trafficIDKey struct{}

// jsonMetadata lets trafficOf find the traffic that boundJSON registered.
func jsonMetadata(ctx context.Context, _ *http.Request) metadata.MD {
	id, _ := ctx.Value(trafficIDKey{}).(string)
	return metadata.Pairs(trafficMetadata, id)
}

// boundJSON limits the size of JSON requests, and charges large messages in both directions.
func (s *Server) boundJSON(routes *gw.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tr := newHTTPTraffic(r)
		var written context.CancelFunc
		tr.json, written = context.WithCancel(context.Background())
		defer written()
		tr.written = make(chan struct{}, 1)
		// boundedMarshaler limits each message of a request stream.
		if r.URL.Path == "/v3/watch" || r.URL.Path == "/v3/lease/keepalive" {
			responses, requests, end, err := duplex(w, r)
			defer end()
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w = responses
			ctx, cancel := context.WithCancelCause(r.Context())
			defer cancel(nil)
			defer drainRefused(ctx, w, requests)
			r = r.WithContext(ctx)
			r.Body = &jsonStream{ReadCloser: requests, s: s, traffic: tr, ctx: ctx, cancel: cancel, outlastsRequests: r.URL.Path == "/v3/watch"}
		} else {
			body, err := s.readJSON(r, tr)
			if err != nil {
				refuseJSON(routes, w, r, err)
				return
			}
			r = r.WithContext(r.Context())
			r.Body = io.NopCloser(body)
		}
		id := strconv.FormatUint(s.jsonCalls.Add(1), 10)
		s.jsonTraffic.Store(id, tr)
		defer s.jsonTraffic.Delete(id)
		routes.ServeHTTP(jsonWriter{trafficWriter{w, tr}, s}, r.WithContext(context.WithValue(r.Context(), trafficIDKey{}, id)))
	})
}

// readJSON reads a request's body. A large one stays charged until the call ends.
func (s *Server) readJSON(r *http.Request, tr *traffic) (*bytes.Buffer, error) {
	limit := s.jsonBytesMax()
	if r.ContentLength > limit {
		return nil, jsonTooLarge(limit)
	}
	var body bytes.Buffer
	_, err := io.CopyN(&body, r.Body, smallMessageBytes)
	if err == nil {
		size := r.ContentLength
		if size <= 0 {
			size = limit
		}
		var u *upload
		if u, err = s.beginUpload(r.Context(), tr, size, jsonCopies*size); err != nil {
			return nil, rpctypes.ErrGRPCRequestTooManyRequests
		}
		context.AfterFunc(tr.json, u.release)
		_, err = io.CopyN(&body, r.Body, limit+1-smallMessageBytes)
		u.arrived(errors.Is(err, io.EOF))
		u.hold.Resize(jsonCopies * int64(body.Len()))
	}
	switch {
	case int64(body.Len()) > limit:
		return nil, jsonTooLarge(limit)
	case !errors.Is(err, io.EOF):
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &body, nil
}

// jsonStream is the body of a request stream. It admits each large message while that arrives.
type jsonStream struct {
	io.ReadCloser
	s       *Server
	traffic *traffic
	ctx     context.Context
	cancel  context.CancelCauseFunc // ends the call; a failed read alone would leave it open, ignoring further requests
	read    int                     // bytes of the current message
	upload  *upload
	begun   bool // a message was decoded
	// outlastsRequests says that the call continues after its last request, until the client leaves.
	outlastsRequests bool
}

// streamRefusal is the cause with which a jsonStream ends its call. It holds a gRPC error.
type streamRefusal struct{ error }

// streamStatus is the gw.StreamErrorHandlerFunc. It tells the client why its stream was ended.
func streamStatus(ctx context.Context, err error) *status.Status {
	if refusal, ok := errors.AsType[streamRefusal](context.Cause(ctx)); ok {
		err = refusal.error
	}
	return status.Convert(err)
}

// drainRefused discards the rest of a refused stream's request. Closing the connection with unread input could destroy
// the response.
func drainRefused(ctx context.Context, w http.ResponseWriter, body io.Reader) {
	if _, refused := errors.AsType[streamRefusal](context.Cause(ctx)); !refused {
		return
	}
	control := http.NewResponseController(w)
	err := errors.Join(control.SetReadDeadline(time.Now().Add(drainTime)), control.Flush())
	if err == nil {
		_, _ = io.Copy(io.Discard, body) // the stream ends either way
	}
}

func (j *jsonStream) Read(p []byte) (n int, err error) {
	if j.upload == nil && j.read >= smallMessageBytes {
		limit := j.s.jsonBytesMax()
		j.upload, err = j.s.beginUpload(j.ctx, j.traffic, limit, jsonCopies*limit)
		if err != nil {
			j.cancel(streamRefusal{errStreamBusy})
			return 0, err
		}
	}
	n, err = j.ReadCloser.Read(p[:min(len(p), smallMessageBytes)])
	j.read += n
	return n, err
}

// endMessage takes the result of decoding a message. Text that is not JSON is refused only in place of the first, since
// etcd keeps the watches of a client that sends some after its request.
func (j *jsonStream) endMessage(err error) {
	j.upload.arrived(err == nil)
	j.upload.release()
	j.read, j.upload = 0, nil
	switch {
	case status.Code(err) == codes.ResourceExhausted:
		j.cancel(streamRefusal{err})
	case err == nil:
		j.begun = true
	case !j.begun && !errors.Is(err, io.EOF):
		j.cancel(streamRefusal{status.Error(codes.InvalidArgument, err.Error())})
	}
	_, refused := errors.AsType[streamRefusal](context.Cause(j.ctx))
	switch {
	case refused:
		// The caller closes the call's sending side next. If that overtook the cancellation, a stream of keep-alives
		// would end without an error.
		<-j.traffic.json.Done()
	case err != nil && j.outlastsRequests:
		// The caller reads no more, but only a read notices that the client has left. That also ends the call.
		_, err = io.Copy(io.Discard, j.ReadCloser)
		if err != nil { // after a broken chunk, no read would notice it
			j.cancel(streamRefusal{status.Error(codes.InvalidArgument, err.Error())})
		}
	}
}

// refuseJSON responds to a request whose body has not been read.
func refuseJSON(routes *gw.ServeMux, w http.ResponseWriter, r *http.Request, reason error) {
	st := status.Convert(reason)
	_, marshaler := gw.MarshalerForRequest(routes, r)
	body, err := marshaler.Marshal(st.Proto())
	if err != nil {
		http.Error(w, fmt.Sprintf("%v (%v)", reason, err), http.StatusInternalServerError)
		return
	}
	control := http.NewResponseController(w)
	drain := r.ProtoMajor == 1 && control.EnableFullDuplex() == nil && control.SetReadDeadline(time.Now().Add(drainTime)) == nil
	if drain {
		w.Header().Set("Connection", "close")
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(gw.HTTPStatusFromCode(st.Code()))
	if _, err := w.Write(body); err == nil && drain && control.Flush() == nil {
		_, _ = io.Copy(io.Discard, r.Body) // the connection closes either way
	}
}

// jsonWriter charges the large messages of a response stream while they are written.
type jsonWriter struct {
	trafficWriter
	s *Server
}

func (w jsonWriter) Write(p []byte) (int, error) {
	if len(p) <= smallMessageBytes {
		return w.trafficWriter.Write(p)
	}
	// The JSON of a small message is not charged either: nothing has admitted it.
	if len(p) > 4*smallMessageBytes && !w.traffic.charged.Load() {
		defer w.s.charge(w.traffic, w.s.pools.events, 2*int64(len(p))).end()
	}
	n, err := w.trafficWriter.Write(p)
	select {
	case w.traffic.written <- struct{}{}:
	default:
	}
	return n, err
}

// boundedMarshaler limits the input that is read for each message.
type boundedMarshaler struct {
	gw.Marshaler
	limit int64
}

func (m boundedMarshaler) NewDecoder(r io.Reader) gw.Decoder {
	in := &io.LimitedReader{R: r}
	decoder := m.Marshaler.NewDecoder(in)
	return gw.DecoderFunc(func(v any) error {
		in.N = m.limit + 1
		err := decoder.Decode(v)
		if err != nil && in.N == 0 {
			err = jsonTooLarge(m.limit)
		}
		if stream, ok := r.(*jsonStream); ok {
			stream.endMessage(err)
		}
		return err
	})
}
