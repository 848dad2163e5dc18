package remote

import (
	"testing"

	"braid/internal/scratch"
)

func TestMain(m *testing.M) {
	scratch.OverwriteOnPut()
	m.Run()
}
