package config

import (
	"errors"
	"net"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

func TestCompareURLs(t *testing.T) {
	lookup := func(host string) ([]string, error) {
		if host == "dual" {
			return []string{"::1", "127.0.0.1"}, nil
		}
		if net.ParseIP(host) == nil {
			return nil, errors.New("no such host")
		}
		return []string{host}, nil
	}
	for _, tt := range []struct {
		a, b string
		same bool
		err  error
	}{
		{"http://dual:1", "http://[::1]:1", true, nil},
		{"http://dual:1", "http://127.0.0.1:1", true, nil},
		{"http://[FD00:0::A]:01", "http://[fd00::a]:1", true, nil},
		{"http://Absent:1,http://[0::1]:1", "http://absent:1,http://[::1]:1", true, nil},
		{"unix://a:1,http://dual:1", "unix://a:1,http://[::1]:1", true, nil},
		{"unix://a:1", "unix://A:1", false, nil},
		{"http://dual:1", "http://[::2]:1", false, nil},
		{"http://dual:1", "http://dual:10", false, nil},
		{"http://dual:1", "https://dual:1", false, nil},
		{"http://dual:1", "http://[::1]:1,http://127.0.0.1:1", false, nil},
		{"http://dual:1,http://[::1]:1", "http://[::1]:1,http://[::2]:1", false, nil},
		{"http://absent:1", "http://[::1]:1", false, ErrUnresolved},
	} {
		same, err := compareURLs(types.MustNewURLs(strings.Split(tt.a, ",")), types.MustNewURLs(strings.Split(tt.b, ",")), lookup)
		if same != tt.same || !errors.Is(err, tt.err) {
			t.Errorf("%s and %s: %t, %v", tt.a, tt.b, same, err)
		}
	}
}
