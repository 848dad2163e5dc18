package main

import (
	"errors"
	"strings"
	"testing"

	"braid/cmd/internal/config"
)

func TestTwoSubjectsAreRefused(t *testing.T) {
	for _, tt := range []struct{ path, flag string }{
		{"restore", "--prefix"},
		{"recover", "--data-dir"},
		{"debug verify", "--data-dir"},
		{"standby promote", "--switch-command"},
		{"standby promote", "--switch-back-command"},
	} {
		_, _, err := parseOnly(tt.path, tt.flag, "a", tt.flag, "b")
		if _, refused := errors.AsType[*config.UsageError](err); !refused || !strings.HasPrefix(err.Error(), tt.flag+" is given more than once") {
			t.Errorf("%s %s with two values: %v", tt.path, tt.flag, err)
		}
		if _, _, err := parseOnly(tt.path, tt.flag, "a", tt.flag, "a"); err != nil {
			t.Errorf("%s %s with the same value twice: %v", tt.path, tt.flag, err)
		}
	}
}
