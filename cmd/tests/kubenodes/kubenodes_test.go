//go:build linux

package kubenodes

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

var enable = flag.Bool("enable", false, "run the tests, which need root and install Debian and Kubernetes in the cache")

func TestServiceAndDNS(t *testing.T) {
	if !*enable {
		t.Skip("needs -enable")
	}
	ctx := t.Context()
	c, err := Start(ctx, "single", 1)
	tc.Must(t, err)
	defer func() { tc.Must(t, c.Close()) }()
	tc.Must(t, os.WriteFile(c.Shared+"/index.html", []byte("served"), 0o644))
	tc.Must(t, c.Apply(ctx, `
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers: [{name: web, image: "`+BusyboxImage+`", command: [httpd, -f, -h, /www], volumeMounts: [{name: www, mountPath: /www}]}]
  volumes: [{name: www, hostPath: {path: `+SharedMount+`}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.0.80, selector: {app: web}, ports: [{port: 80}]}
`))
	var page string
	tc.Must(t, Bounds.Retry(ctx, func(context.Context) (err error) {
		page, err = c.Kubectl(ctx, "exec", "web", "--", "wget", "-qO-", "http://web.default.svc.cluster.local")
		return err
	}))
	if page != "served" {
		t.Errorf("a pod read %q from the Service", page)
	}
	conn, err := c.Dial(ctx, "10.96.0.80:80")
	tc.Must(t, err)
	defer conn.Close()
	_, err = fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	tc.Must(t, err)
	response, err := io.ReadAll(conn)
	tc.Must(t, err)
	if !strings.HasSuffix(string(response), "served") {
		t.Errorf("the hub read %q from the Service", response)
	}
}

func TestKilledOwnerLeavesNothing(t *testing.T) {
	if !*enable {
		t.Skip("needs -enable")
	}
	if os.Getenv("KUBENODES_OWNER") != "" {
		c, err := Boot(t.Context(), "killed", 0)
		tc.Must(t, err)
		cgroups, err := os.ReadFile(c.dir + "/cgroups")
		tc.Must(t, err)
		init, err := c.Hub.proc()
		tc.Must(t, err)
		fmt.Printf("%s\n%s\n%s", c.dir, init, cgroups)
		tc.Must(t, syscall.Kill(os.Getpid(), syscall.SIGKILL))
	}
	owner := exec.Command(os.Args[0], "-enable", "-test.run", t.Name())
	owner.Env = append(os.Environ(), "KUBENODES_OWNER=1", "KUBENODES_KEEP=")
	out, err := owner.Output()
	if !strings.HasPrefix(string(out), "/") {
		t.Fatalf("the owner made no cluster: %v\n%s", err, out)
	}
	for path := range strings.Lines(string(out)) {
		tc.Must(t, Bounds.Retry(t.Context(), func(context.Context) error {
			if _, err := os.Stat(strings.TrimSpace(path)); !os.IsNotExist(err) {
				return fmt.Errorf("%s remains (%v)", path, err)
			}
			return nil
		}))
	}
}
