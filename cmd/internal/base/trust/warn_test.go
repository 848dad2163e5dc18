package trust

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestWarn(t *testing.T) {
	path, _ := writeCertificates(t, []*testCertificate{certify(t, "member", 100*day, nil)})
	for after, want := range map[time.Duration]string{0: "", 95 * day: "certificate expires soon", 101 * day: "certificate has expired", -400 * day: "certificate is not valid yet"} {
		core, lines := observer.New(zap.WarnLevel)
		Certificates{Logger: zap.New(core), Files: func() []File { return []File{{Path: path, Counterpart: path}} }}.Warn(time.Now().Add(after))
		var got []string
		for _, line := range lines.All() {
			got = append(got, line.Message)
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("after %v: got %q, want %q", after, got, want)
		}
	}
}
