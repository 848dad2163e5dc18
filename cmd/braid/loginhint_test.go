package main

import (
	"strings"
	"testing"
)

func TestLoginHintNamesTheRefusedParty(t *testing.T) {
	for message, want := range map[string]string{
		"etcdserver: user name is empty":                                                                 "pass --user",
		"etcdserver: permission denied":                                                                  "the user needs the root role",
		"failed to reach the source: http://a: etcdserver: user name is empty":                           "--standby-user",
		"the source is running, but the standby cannot log in (http://a: etcdserver: permission denied)": "--standby-user",
		"failed to reach the source: connection refused":                                                 "",
	} {
		hint := strings.TrimPrefix(withLoginHint(message), message)
		if !strings.Contains(hint, want) || (hint == "") != (want == "") {
			t.Errorf("%q has the hint %q, want %q", message, hint, want)
		}
	}
}
