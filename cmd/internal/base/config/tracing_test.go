package config

import (
	"strings"
	"testing"
)

func TestTracingSamplingRate(t *testing.T) {
	for rate, valid := range map[string]bool{"-1": false, "0": true, "1000000": true, "1000001": false} {
		flag := "--experimental-distributed-tracing-sampling-rate=" + rate
		err := parse(t, []string{flag, "--experimental-enable-distributed-tracing"}).Config.Validate()
		if valid != (err == nil) || err != nil && !strings.Contains(err.Error(), "between 0 and 1000000") {
			t.Errorf("rate %s: %v", rate, err)
		}
		if err := parse(t, []string{flag}).Config.Validate(); err != nil {
			t.Errorf("rate %s without tracing: %v", rate, err)
		}
	}
}
