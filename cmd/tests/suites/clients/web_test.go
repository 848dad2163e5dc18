package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/gorilla/websocket"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const nginxConfig = `
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  map $http_upgrade $upgrade_or_close { default upgrade; "" close; }
  server {
    listen %s;
    location / {
      proxy_pass http://%s;
      proxy_http_version 1.1;
      proxy_buffering off;
      proxy_read_timeout 1h;
      proxy_set_header Host $http_host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $upgrade_or_close;
    }
  }
}
`

// message is any response of the JSON API. Those of streams are wrapped in a result.
type message struct {
	Error  json.RawMessage
	Token  string
	Result struct {
		WatchID         int   `json:"watch_id,string"`
		CompactRevision int64 `json:"compact_revision,string"`
		TTL             int64 `json:",string"`
		Created         bool
		Canceled        bool
		CancelReason    string `json:"cancel_reason"`
		Events          []struct {
			KV struct {
				Value       []byte
				ModRevision int64 `json:"mod_revision,string"`
			}
		}
	}
}

// transport sends the requests of one call, and passes on each response until handle returns false.
type transport func(ctx context.Context, path string, requests []string, handle func(message) (more bool)) error

// web is a program that uses the JSON API through nginx.
type web struct {
	*probe
	addr   string
	header http.Header
	call   transport
}

func startNginx(p *probe) *web {
	w, dir := &web{probe: p, addr: tc.FreeAddr(p.T), header: http.Header{}}, p.T.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	tc.Must(p.T, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, w.addr, p.endpoint), 0o600))
	p.awaitServer(bounds.Run(p.T, "/usr/sbin/nginx", "-p", dir, "-c", config, "-e", "stderr"), w.addr)
	return w
}

// startJSON makes one request for each watch, as Patroni does.
func startJSON(p *probe) {
	w := startNginx(p)
	w.run(w.post, []string{firstKey}, []string{secondKey})
}

func startWebSocket(p *probe) {
	w := startNginx(p)
	w.header.Set("Origin", "http://"+w.addr) // as most libraries send it
	w.run(w.socket, []string{firstKey, secondKey})
}

func (w *web) run(call transport, streams ...[]string) {
	ctx := w.T.Context()
	w.call = call
	if w.user != "" {
		login := tc.Value(w.unary(ctx, "auth/authenticate", fmt.Sprintf(`{"name":%q,"password":%q}`, w.user, password)))(w.T)
		w.header.Set("Authorization", login.Token)
	}
	for _, keys := range streams {
		go w.watch(ctx, keys)
	}
	go w.renew(ctx)
	put := fmt.Sprintf(`{"key":%s}`, w.encode(w.writeKey()))
	w.write = func() {
		go func() { w.recordWrite(tc.ErrOf(w.unary(ctx, "kv/put", put))) }()
	}
}

func (w *web) encode(key string) []byte { return tc.Value(json.Marshal([]byte(key)))(tc.Panic) }

func (w *web) unary(ctx context.Context, path, request string) (response message, err error) {
	err = w.call(ctx, path, []string{request}, func(m message) bool {
		response = m
		return false
	})
	return response, err
}

func (w *web) renew(ctx context.Context) {
	for {
		m, err := w.unary(ctx, "lease/keepalive", fmt.Sprintf(`{"ID":"%d"}`, w.lease))
		switch {
		case err != nil:
			w.record(retrying, lease, err.Error())
		case m.Result.TTL == 0:
			w.record(ended, lease, "the TTL is 0")
			return
		default:
			w.record(renewed, lease, "")
		}
		if proc.Wait(ctx, time.Second) != nil {
			return
		}
	}
}

// watch keeps the watches of one stream going until they are canceled.
func (w *web) watch(ctx context.Context, keys []string) {
	next := map[string]int64{}
	for _, key := range keys {
		next[key] = w.start
	}
	for len(next) > 0 && ctx.Err() == nil {
		var requests, pending []string
		for _, key := range keys {
			if next[key] > 0 {
				pending = append(pending, key)
				requests = append(requests, fmt.Sprintf(`{"create_request":{"key":%s,"start_revision":"%d"}}`, w.encode(key), next[key]))
			}
		}
		byID := map[int]string{}
		err := w.call(ctx, "watch", requests, func(m message) bool {
			r := m.Result
			if r.Created {
				byID[r.WatchID], pending = pending[0], pending[1:]
			}
			key := byID[r.WatchID]
			for _, e := range r.Events {
				next[key] = e.KV.ModRevision + 1
				w.record(delivered, key, string(e.KV.Value))
			}
			if r.Canceled {
				delete(next, key)
				w.record(ended, key, fmt.Sprintf("%q, compacted at %d", r.CancelReason, r.CompactRevision))
			}
			return len(next) > 0
		})
		for key := range next {
			w.record(retrying, key, fmt.Sprint(err))
		}
		_ = proc.Wait(ctx, time.Second) // the loop checks the context
	}
}

// receive passes on the responses in a text. An error of a unary call is not wrapped, and has a code.
func receive(text io.Reader, handle func(message) bool) (more bool, err error) {
	for decoder := json.NewDecoder(text); decoder.More(); {
		var m struct {
			message
			Code    int
			Message string
		}
		err = decoder.Decode(&m)
		switch {
		case err != nil:
			return false, err
		case m.Code != 0:
			return false, errors.New(m.Message)
		case m.Error != nil:
			return false, errors.New(string(m.Error))
		case !handle(m.message):
			return false, nil
		}
	}
	return true, nil
}

func (w *web) post(ctx context.Context, path string, requests []string, handle func(message) bool) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+w.addr+"/v3/"+path, bytes.NewBufferString(requests[0]))
	if err != nil {
		return err
	}
	req.Header = w.header.Clone()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	more, err := receive(resp.Body, handle)
	if more {
		err = errors.New("the response has ended")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", resp.Status, err)
	}
	return nil
}

func (w *web) socket(ctx context.Context, path string, requests []string, handle func(message) bool) error {
	conn, _, err := websocket.DefaultDialer.DialContext(ctx, "ws://"+w.addr+"/v3/"+path, w.header)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, request := range requests {
		err = conn.WriteMessage(websocket.TextMessage, []byte(request))
		if err != nil {
			return err
		}
	}
	for {
		_, text, err := conn.NextReader()
		if err != nil {
			return err
		}
		more, err := receive(text, handle)
		if !more {
			return err
		}
	}
}
