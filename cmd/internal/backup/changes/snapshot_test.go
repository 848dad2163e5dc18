package changes

import (
	"os"
	"runtime"
	"testing"
)

func TestScratchFileHasNoName(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	dir := t.TempDir()
	f, path, err := createScratch(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, err = f.WriteString("data")
	content, readErr := os.ReadFile(path)
	left, listErr := os.ReadDir(dir)
	if string(content) != "data" || len(left) > 0 || listErr != nil {
		t.Errorf("read %q, beside %v: %v, %v, %v", content, left, err, readErr, listErr)
	}
}
