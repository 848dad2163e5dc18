package survey

import (
	"net/url"
	"testing"

	"braid/cmd/internal/base/config"
)

func TestPageURL(t *testing.T) {
	urls := func(text string) []url.URL {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return []url.URL{*u}
	}
	for _, tc := range []struct{ http, grpc, advertised, want string }{
		{"http://0.0.0.0:81", "http://0.0.0.0:80", "http://m1:80", "http://m1:81"},
		{"https://[::]:81", "http://[::]:80", "http://[fd00::1]:80", "https://[fd00::1]:81"},
		{"https://10.0.0.1:81", "https://10.0.0.1:80", "https://m1:80", "https://m1:81"},
		{"http://10.1.0.1:81", "http://10.0.0.1:80", "http://m1:80", "http://10.1.0.1:81"},
		{"http://127.0.0.1:81", "http://127.0.0.1:80", "http://localhost:80", "http://127.0.0.1:81"},
		{"http://127.0.0.1:81", "http://10.0.0.1:80", "http://m1:80", ""},
		{"unix://page:81", "http://10.0.0.1:80", "http://m1:80", ""},
	} {
		flags := &config.Config{ListenClientHTTPURLs: urls(tc.http), ListenClientURLs: urls(tc.grpc), AdvertiseClientURLs: urls(tc.advertised)}
		if got := *pageURL(flags); got != tc.want {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
	if got := pageURL(&config.Config{AdvertiseClientURLs: urls("http://m1:80")}); got != nil {
		t.Errorf("got %q although the client URLs serve the page", *got)
	}
}
