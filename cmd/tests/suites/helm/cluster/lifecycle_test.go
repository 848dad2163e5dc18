//go:build linux

package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

const secure = "--set=tls.client.enabled=true,tls.client.secretName=tls,tls.peer.enabled=true,tls.peer.secretName=tls,auth.passwordSecret=root"

func (r *release) createPassword() {
	r.kubectl("create", "secret", "generic", "root", "--from-literal=password="+password)
}

func TestLifecycle(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(6)
	r.issue()
	r.createPassword()
	r.helm("install", "braid", current.chart, r.values(current, `--region-split-keys=k3\,k6`), secure, "--set=monitoring.dashboard.enabled=true",
		"--set=regionReplicas=3,antiAffinity=preferred,zones.source=node,zones.whenUnsatisfiable=DoNotSchedule")
	three := r.settle(3)
	r.awaitZones(three)
	r.enableAuth()
	verify := r.startLoad()
	first := r.containers("braid-0", "braid-1", "braid-2")
	r.issue() // kubelets take a minute to renew mounted files

	r.upgrade("replicas=5")
	five := r.settle(5)
	// Without a copy on a pod that leaves, the scale-down would have nothing to move.
	kubenodes.Bounds.Eventually(r.t, "a drain", func(context.Context) error { _, err := r.exec("braid-0", "store", "drain", "braid-1"); return err })
	r.ok(r.exec("braid-0", "store", "drain", "braid-1", "--undo"))
	r.upgrade("replicas=3")
	if got := r.settle(3); !maps.Equal(got, three) {
		t.Errorf("members changed from %v to %v", three, got)
	}
	r.upgrade("replicas=4")
	if r.settle(4)["braid-3"] == five["braid-3"] {
		t.Error("a removed member returned from its retained volume")
	}
	r.checkSetAside("braid-3", five["braid-3"])
	r.helm("rollback", "braid")
	r.settle(3)

	r.step("renewed certificates")
	config := r.tlsConfig("tls")
	for address := range strings.FieldsSeq(r.members("{.status.podIP}:2379 {.status.podIP}:2380")) {
		kubenodes.Bounds.Eventually(r.t, "the new certificate on "+address, func(context.Context) error {
			raw, err := kube.Dial(t.Context(), address)
			if err != nil {
				return err
			}
			conn := tls.Client(raw, config)
			defer conn.Close()
			if err = conn.HandshakeContext(t.Context()); err == nil && !bytes.Equal(conn.ConnectionState().PeerCertificates[0].Raw, config.Certificates[0].Certificate[0]) {
				err = errors.New("it serves the old one")
			}
			return err
		})
	}
	if r.containers("braid-0", "braid-1", "braid-2") != first {
		t.Error("scaling or the renewal restarted a member")
	}

	r.step("the founder loses its volume")
	r.loseVolumes("braid-0")
	replaced := r.settle(3)
	if replaced["braid-0"] == three["braid-0"] || replaced["braid-1"] != three["braid-1"] {
		t.Errorf("members changed from %v to %v", three, replaced)
	}

	r.rollOut("zones.source=pod")
	r.settle(3)
	r.awaitZones(replaced)
	verify()
	r.awaitHealth()
}

func (r *release) awaitHealth() {
	r.t.Helper()
	kubenodes.Bounds.Eventually(r.t, "a healthy cluster", func(context.Context) error { _, err := r.exec("braid-0", "doctor"); return err })
}

func TestUpgradeFromRelease(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(3)
	r.helm("install", "braid", previous.chart, r.values(previous))
	first := r.settle(3)
	verify := r.startLoad()
	if notes := r.rollOut("tls.client.secretName=unused,image.tag=" + current.tag); !strings.Contains(notes, "WARNING: tls.client.secretName has no effect") {
		t.Errorf("the upgrade did not warn:\n%s", notes)
	}
	if got := r.settle(3); !maps.Equal(got, first) {
		t.Errorf("members changed from %v to %v", first, got)
	}
	if images := r.members("{.spec.containers[0].image}"); strings.Count(images, "braid:"+current.tag) != 3 {
		t.Errorf("the pods run %s", images)
	}
	verify()
	r.awaitHealth()
}

func TestUpgradeIsRefusedWhileAPodIsUnready(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(3)
	r.helm("install", "braid", current.chart, r.values(current))
	r.settle(3)
	r.put("k")
	r.loseVolumes("braid-0") // no volume is left for it
	before := r.containers("braid-1", "braid-2")
	_, err := r.try("helm", "upgrade", "braid", current.chart, "--reuse-values", "--set=podAnnotations.restart=now", timeout)
	if err == nil || !strings.Contains(err.Error(), "set upgrade.allowUnready") {
		t.Fatalf("the upgrade returned %v", err)
	}
	if r.containers("braid-1", "braid-2") != before {
		t.Error("a member was restarted")
	}
	r.put("k1")

	// With the override, the controller restarts a member although another is down.
	upgraded := make(chan error, 1)
	go func() {
		upgraded <- tc.ErrOf(r.try("helm", "upgrade", "braid", current.chart, "--reuse-values", "--set=antiAffinity=preferred,upgrade.allowUnready=true", timeout))
	}()
	r.awaitOutput("preferred", "get", "pod", "braid-2", "-ojsonpath={.spec.affinity}")
	r.provision(1)
	tc.Must(t, <-upgraded)
	r.settle(3)
	r.checkKeys("k", "k1")
	r.upgrade("upgrade.allowUnready=false")
}

// Argo CD renders the chart, and runs the hooks of an upgrade around every synchronization, also the first.
func TestHooksBeforeTheInstallation(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(3)
	args := []string{"template", "braid", current.chart, r.values(current), "--set=auth.passwordSecret=root,autoCompactionRetention=7d",
		"--set=service.port=80,serviceAccount.name=mine,networkPolicy.enabled=true",
		`--set-json=extraEnv=[{"name": "ETCD_LOG_LEVEL", "value": "info"}],extraVolumes=[{"name": "x", "emptyDir": {}}],extraVolumeMounts=[{"name": "x", "mountPath": "/x"}]`}
	hooks := r.ok(r.try("helm", append(args, "--show-only=templates/shrink.yaml")...))
	runHooks := func() {
		r.step("hooks")
		r.apply(hooks)
		r.kubectl("wait", "job/braid-shrink", "job/braid-reshrink", "--for=condition=Complete", timeout)
		r.kubectl("delete", "job", "--all")
	}
	runHooks()
	r.createPassword()
	r.apply(r.ok(r.try("helm", append(args, "--no-hooks")...)))
	r.awaitZones(r.settle(3))
	r.put("k")
	runHooks()
}

func TestBackupAndStandby(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(3)
	r.claim("backups")
	r.issue()
	r.createPassword()
	r.kubectl("create", "secret", "generic", "backup", "--from-literal=password=backup-"+password)
	r.helm("install", "braid", current.chart, r.values(current), secure, "--set=replicas=1",
		"--set=backup.enabled=true,backup.claimName=backups,backup.retention=30d,backup.passwordSecret=backup")
	r.settle(1)
	r.ok(r.exec("braid-0", "roles", "enable"))
	users := pb.NewAuthClient(r.dial())
	tc.Value(users.UserAdd(r.ctx(), &pb.AuthUserAddRequest{Name: "backup", Password: "backup-" + password}))(t)
	tc.Value(users.UserGrantRole(r.ctx(), &pb.AuthUserGrantRoleRequest{User: "backup", Role: "braid-backup"}))(t)
	r.enableAuth()
	r.put("k1")

	standby := newRelease(t)
	standby.provision(3)
	standby.createPassword()
	r.copySecret(standby)
	standby.helm("install", "braid", current.chart, standby.values(current), "--set=auth.passwordSecret=root,standby.caSecret=tls,standby.certSecret=tls",
		"--set=standby.endpoints={https://braid-0.braid-peers."+r.namespace+".svc:2379}")
	revision := r.put("k2")
	kubenodes.Bounds.Eventually(r.t, "the backup", func(context.Context) error {
		out, err := r.exec("deployment/braid-backup", "backup", "/backup/repository", "--verify", "-o", "json")
		if err != nil {
			return err
		}
		var points struct{ Ranges []struct{ ToRevision int64 } }
		tc.Must(r.t, json.Unmarshal([]byte(out), &points))
		if len(points.Ranges) == 0 || points.Ranges[len(points.Ranges)-1].ToRevision < revision {
			return fmt.Errorf("revision %d is not in %s", revision, out)
		}
		return nil
	})
	r.step("the backup has the last write")
	standby.settle(3)
	standby.awaitOutput(`"following"`, "exec", "braid-0", "--", "braid", "standby", "status", "-o", "json")
	var promotion struct {
		Promoted bool
		Keys     int
	}
	tc.Must(r.t, json.Unmarshal([]byte(standby.ok(standby.exec("braid-0", "standby", "promote", "--yes", "-o", "json"))), &promotion))
	if !promotion.Promoted || promotion.Keys != 2 {
		t.Errorf("the promotion returned %+v", promotion)
	}

	r.step("the source is restored from its backup")
	r.kubectl("scale", "deployment/braid-backup", "--replicas=0")
	r.kubectl("wait", "--for=delete", "pod", "--selector=app.kubernetes.io/component=backup", timeout)
	r.scale(1, 0)
	r.kubectl("delete", "pvc", "data-braid-0")
	r.claim("data-braid-0")
	r.rescue("recover, --yes, --from=/source/data", "restore, /source/repository", "data-braid-1", "backups")
	r.scale(0, 1)
	r.settle(1)
	r.checkKeys("k1", "k2")
}
