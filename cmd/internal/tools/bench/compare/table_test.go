package compare

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLoadRefusesOtherJSON(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keep.json")
	for text, ok := range map[string]bool{`{"machine":"m","rows":[]}`: true, `{"name":"mine"}`: false, "{}\n{}": false} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Load(path, &Table{}); (err == nil) != ok {
			t.Errorf("%s: %v", text, err)
		}
	}
}
