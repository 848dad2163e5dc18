package examine

import (
	"testing"

	"braid/cmd/internal/base/endpoint"
)

func TestDoctorKeepsTLS(t *testing.T) {
	c := Client{Endpoints: []string{"https://n1:2379"}, Target: func(text string) (string, bool, error) {
		e, err := endpoint.Parse(text)
		return e.Target(), e.Secure(), err
	}}
	for url, want := range map[string]bool{"https://n2:2379": true, "http://n2:2379": false, "https://n1:2379": false} {
		if got := c.mayFollow(url); got != want {
			t.Errorf("mayFollow(%s) = %t", url, got)
		}
	}
}
