package main

import (
	"strings"
	"testing"
)

func TestEncryptToTakesWhatGenerateKeyPrints(t *testing.T) {
	t.Chdir(t.TempDir())
	source := newRealNode(t, "http", "--unsafe-no-fsync")
	source.start()
	t.Setenv("ETCDCTL_WRITE_OUT", "json")
	printed := strings.TrimSpace(string(expectCommand(t, "backup key --generate-key", exitOK, `"publicKey"`)))
	if len(strings.Fields(printed)) != 1 {
		t.Errorf("%q is not one word, as it must be in the service's BACKUP_FLAGS", printed)
	}
	key := printed[strings.Index(printed, "age1"):strings.LastIndex(printed, `"`)]
	for name, value := range map[string]string{
		"printed":  printed,
		"plain":    key,
		"indented": "{\n  \"publicKey\": \"" + key + "\"\n}", // by release 0.4
		"unquoted": strings.ReplaceAll(printed, `"`, ""),     // by systemd
	} {
		var out strings.Builder
		if status := runCommand([]string{"backup", name, "--encrypt-to", value, "--endpoints", source.client}, &out, &out); status != exitOK {
			t.Errorf("%s: status %d: %s", name, status, &out)
			continue
		}
		expectCommand(t, "backup --verify "+name, exitError, "--identity-file")
		expectCommand(t, "backup --verify --identity-file=key "+name, exitOK, "")
	}
	for _, bad := range [][]string{{"{}"}, {`{"publicKey":""}`}, {`{"publicKey":"age1x"}`}, {printed + printed}, {"", key}} {
		args := []string{"backup", "refused", "--endpoints", source.client}
		for _, value := range bad {
			args = append(args, "--encrypt-to", value)
		}
		var out strings.Builder
		if status := runCommand(args, &out, &out); status != exitUsage {
			t.Errorf("%q: status %d: %s", bad, status, &out)
		}
	}
}
