package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/backup/history"
	"braid/cmd/internal/backup/repository"
)

// expectRun runs a command line, and returns its standard output.
func expectRun(t *testing.T, line string, wantStatus int, texts ...string) string {
	t.Helper()
	status, stdout, stderr := runLine(line)
	ok := status == wantStatus
	for _, text := range texts {
		ok = ok && strings.Contains(stdout+stderr, text)
	}
	if !ok {
		t.Fatalf("%s: status %d, want %d and %q:\n%s%s", line, status, wantStatus, texts, stdout, stderr)
	}
	return stdout
}

// listHistory returns the changes, and their revisions, types, keys and values as text.
func listHistory(t *testing.T, arguments string) (list []history.Change, text string) {
	t.Helper()
	var result struct{ Changes []history.Change }
	if err := json.Unmarshal([]byte(expectRun(t, "history -o json "+arguments, exitOK)), &result); err != nil {
		t.Fatal(err)
	}
	for _, c := range result.Changes {
		text += fmt.Sprintf("%d %s %s %s;", c.Revision, c.Type, c.Key, c.Value)
	}
	return result.Changes, text
}

func TestHistory(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t, "--region-split-keys=/r/p,/z", "--bcrypt-cost=4"), t.Context()
	b := s.backUp() // at revision 2
	s.put("/z", "secret")
	s.put("/r/pods/shop/a", "1")
	s.put("/r/pods/shopping/a", "other")
	s.put("/r/maps/shop/\n\x1b[2J", "\x1b")
	s.put("/r/deep/er/shop/a", "other")
	s.put("/zz", "other")
	s.ok(s.Delete(ctx, "/r/", clientv3.WithPrefix()))
	s.put("/z", "")
	s.put("/quiet", "so that the head is no selected change")
	b.repository()

	const keys, odd = " --match /r/*/shop/ --key /z", `/r/maps/shop/\n\x1b[2J`
	const want = "3 put /z secret;4 put /r/pods/shop/a 1;6 put " + odd + " \x1b;9 delete " + odd + " ;9 delete /r/pods/shop/a ;10 put /z ;"
	cluster := "--endpoints " + s.url
	for _, source := range []string{cluster, b.dir} {
		if _, got := listHistory(t, source+keys+" --values"); got != want {
			t.Errorf("%s lists %q", source, got)
		}
		if _, got := listHistory(t, source+" --key /z"); got != "3 put /z ;10 put /z ;" {
			t.Errorf("%s lists %q without --values", source, got)
		}
		if _, got := listHistory(t, source+" --key "+odd); got != "6 put "+odd+" ;9 delete "+odd+" ;" {
			t.Errorf("%s lists %q for a key as it printed it", source, got)
		}
		if table := expectRun(t, "history "+source+keys, exitOK, "REVISION", `delete  -        "`+odd+`"`); strings.Contains(table, "secret") {
			t.Errorf("%s prints a value unasked:\n%s", source, table)
		}
		if table := expectRun(t, "history --values "+source+keys, exitOK, `"/z"  "secret"`); strings.Contains(table, "\x1b") {
			t.Errorf("%s prints a control character:\n%q", source, table)
		}
		expectRun(t, "history --match /typo/ "+source, exitOK, `found no change of "/typo/"`)
	}

	// A printed time selects its change from both sides.
	all, _ := listHistory(t, b.dir+keys)
	at, inWindow := repository.FormatTime(all[2].Time), ""
	for _, c := range all {
		if repository.FormatTime(c.Time) == at {
			inWindow += fmt.Sprintf("%d %s %s ;", c.Revision, c.Type, c.Key)
		}
	}
	if _, got := listHistory(t, b.dir+keys+" --since "+at+" --until "+at); got != inWindow {
		t.Errorf("at %s: got %q, want %q", at, got, inWindow)
	}
	expectRun(t, "history --until 2001-01-01T00:00:00Z "+b.dir+keys, exitOK, "found no change", "the repository has timeline 1 from")
	expectRun(t, "history "+t.TempDir()+keys, exitError, "there is no repository")

	s.ok(s.Compact(ctx, 9))
	if _, got := listHistory(t, cluster+keys); got != "9 delete "+odd+" ;9 delete /r/pods/shop/a ;10 put /z ;" {
		t.Errorf("after a compaction: %q", got)
	}
	expectRun(t, "history "+cluster+keys, exitOK, "before revision 9 is compacted")

	for _, name := range []string{"root", "a"} {
		s.ok(s.UserAdd(ctx, name, "secret"))
		s.ok(s.RoleAdd(ctx, name))
		s.ok(s.UserGrantRole(ctx, name, name))
	}
	s.ok(s.RoleGrantPermission(ctx, "a", "/r/", "/r0", clientv3.PermissionType(clientv3.PermRead)))
	s.ok(s.AuthEnable(ctx))
	expectRun(t, "history "+cluster+keys, exitError, "pass --user")
	expectRun(t, "history --user root:secret "+cluster+keys, exitOK, `"/z"`)
	expectRun(t, "history --user a:secret --match /r/*/shop/ "+cluster, exitOK, `"/r/pods/shop/a"`)
	if out := expectRun(t, "history -o json --user a:secret "+cluster+keys, exitError, `"denied"`, "must be allowed to read"); out != "" {
		t.Errorf("a denied user got %s", out)
	}
}

func TestHistoryRefusesWrongFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"":                                     "--match PATTERN or --key KEY",
		"--match /a":                           "--key selects a single key",
		"--match /a*/":                         "whole segment",
		`--key /a\q`:                           "invalid escape",
		"--key a --since 2026-01-01T00:00Z":    "--since needs the repository",
		"--key a --s3-region r":                "--s3-region needs",
		"--key a dir --endpoints 127.0.0.1:1":  "either a repository or --endpoints",
		"--key a dir --since 2026-01-01T00:00": "no zone",
		"--key a dir --since @9 --until @8":    "before --since",
	} {
		expectRun(t, "history "+flags, exitUsage, want)
	}
}
