package main

import (
	"errors"
	"strings"
	"testing"

	"braid/cmd/internal/base/config"
)

func TestTwoPrefixesAreRefused(t *testing.T) {
	_, _, err := parseOnly("restore", "--prefix", "a", "--prefix", "b")
	if _, refused := errors.AsType[*config.UsageError](err); !refused || !strings.HasPrefix(err.Error(), "--prefix is given more than once") {
		t.Errorf("two prefixes: %v", err)
	}
	if _, _, err := parseOnly("restore", "--prefix", "a", "--prefix", "a"); err != nil {
		t.Errorf("the same prefix twice: %v", err)
	}
}

// Earlier releases document that the last value wins.
func TestScriptsCanOverrideFlags(t *testing.T) {
	for _, tt := range []struct{ path, flag string }{
		{"recover", "--data-dir"},
		{"debug verify", "--data-dir"},
		{"standby promote", "--switch-command"},
		{"standby promote", "--switch-back-command"},
	} {
		if _, _, err := parseOnly(tt.path, tt.flag, "a", tt.flag, "b"); err != nil {
			t.Errorf("%s %s with two values: %v", tt.path, tt.flag, err)
		}
	}
}
