package gateway

import (
	"net/http"
	"strings"
)

// duplex lets a JSON stream over HTTP/1 respond while its requests still arrive. Otherwise net/http waits for the end
// of the body before the first response, or closes the body.
func duplex(w http.ResponseWriter, r *http.Request) (http.ResponseWriter, error) {
	if _, webSocket := w.(*messageWriter); webSocket || r.ProtoMajor != 1 {
		return w, nil
	}
	control := http.NewResponseController(w)
	err := control.EnableFullDuplex()
	if err != nil || r.ContentLength >= 0 || !strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
		return w, err
	}
	// After an Expect header, net/http cannot send the response's header during a read of the body, which may stay
	// open, as that of `curl -T .` does. The header therefore goes first, and errors appear only in the body.
	w.WriteHeader(http.StatusContinue)
	w.Header().Set("Content-Type", "application/json")
	return headerSent{w}, control.Flush()
}

// headerSent is a response whose status can no longer change.
type headerSent struct{ http.ResponseWriter }

func (headerSent) WriteHeader(int) {}

func (w headerSent) Unwrap() http.ResponseWriter { return w.ResponseWriter }
