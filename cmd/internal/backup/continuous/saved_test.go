package continuous

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"braid/cmd/internal/backup/repository"
)

func TestSavedSpoolContinuesOnlyItsOwnLog(t *testing.T) {
	tip := func(p repository.Position) repository.Tip {
		return repository.Tip{Position: p, Time: time.Unix(int64(p), 0)}
	}
	s, start := savedSpool(filepath.Join(t.TempDir(), "spool")), logEnd{Repository: "a"}.after(tip(1))
	err := s.save(start, func(yield func(repository.Update, error) bool) {
		for p := repository.Position(2); p <= 4; p++ {
			yield(repository.Update{Segment: fmt.Append(nil, p), Tip: tip(p)}, nil)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(end logEnd, want string) {
		t.Helper()
		got := ""
		for u, err := range s.after(end) {
			got += string(u.Segment)
			if err != nil {
				got += "!"
			}
		}
		if got != want {
			t.Errorf("after %+v: %q, want %q", end, got, want)
		}
	}
	expect(start, "234")
	expect(start.after(tip(3)), "4")
	expect(logEnd{Repository: "b"}.after(tip(1)), "")
	expect(start.after(repository.Tip{Position: 3, Time: time.Unix(9, 0)}), "") // another run's entry

	data, err := os.ReadFile(string(s))
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)-2] ^= 1
	for _, content := range [][]byte{data, data[:len(data)-1]} {
		err := os.WriteFile(string(s), content, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		expect(start, "23!")
	}
}
