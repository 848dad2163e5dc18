package s3

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

// TestStore runs the object store's own tests, which are in the product's module, against the server.
func TestStore(t *testing.T) {
	tc.SkipIfShort(t)
	cmd := exec.CommandContext(t.Context(), "cmd/dist/go", "test", "-count=1", "-v", "-run=^TestS3Server", "./cmd/internal/backup/objstore")
	cmd.Dir = "../../../.."
	cmd.Env = slices.Concat(os.Environ(), server.Env(), []string{"BRAID_TEST_S3_ENDPOINT=" + server.Endpoint(), "BRAID_TEST_S3_BUCKET=" + s3server.Bucket})
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil || !strings.Contains(string(out), "--- PASS") || strings.Contains(string(out), "--- SKIP") {
		t.Fatalf("the tests failed or did not run: %v", err)
	}
}
