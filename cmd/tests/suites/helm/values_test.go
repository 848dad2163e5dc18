package helm

import (
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// objects returns rendered manifests as compact JSON with sorted keys, by KIND/NAME.
func objects(manifests string) map[string]string {
	all := map[string]string{}
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		text := tc.Value(yaml.YAMLToJSONStrict([]byte(document)))(tc.Panic)
		var object struct {
			Kind     string
			Metadata struct{ Name string }
		}
		tc.Must(tc.Panic, json.Unmarshal(text, &object))
		all[object.Kind+"/"+object.Metadata.Name] = string(text)
	}
	return all
}

// refusal returns Helm's message without the command line, which repeats the values.
func refusal(err error) string {
	if err == nil {
		return ""
	}
	_, message, _ := strings.Cut(err.Error(), "\n")
	return message
}

func TestUnusedProtectionIsRefusedAtInstall(t *testing.T) {
	need(t, "helm")
	for values, want := range map[string]string{
		"tls.client.secretName=s": "tls.client.secretName has no effect",
		"tls.client.enabled=true,tls.client.secretName=s,tls.peer.secretName=s": "tls.peer.secretName has no effect",
		"tls.certManager.issuerRef.name=ca":                                     "tls.certManager.issuerRef has no effect",
		"backup.destination=s3://b/p":                                           "nothing is backed up",
		"networkPolicy.clientsFrom[0].ipBlock.cidr=10.0.0.0/8":                  "every pod can connect",
		"standby.caSecret=s":                                                    "follows no other",
		"standby.caSecret=s,standby.endpoints={http://etcd:2379}":               "which is plaintext",
	} {
		if _, err := render(t, values); !strings.Contains(refusal(err), want) {
			t.Errorf("install with %s: got %v, want an error with %q", values, err, want)
		}
		if got, err := render(t, values, "--is-upgrade"); !strings.Contains(got, want) {
			t.Errorf("upgrade with %s: no warning has %q: %v", values, want, err)
		}
	}
}

func TestUnusedValuesAreReported(t *testing.T) {
	need(t, "helm")
	for values, want := range map[string]string{
		"tls.client.clientCertAuth=false":                                             "tls.client.clientCertAuth",
		"tls.peer.enabled=true,tls.peer.secretName=s,tls.certManager.issuerRef.name=": "tls.certManager.issuerRef",
		"backup.enabled=true,backup.claimName=c,backup.user=b":                        "backup.user",
		"auth.user=admin":                                 "auth.user",
		"clusterDomain=example":                           "clusterDomain",
		"zones.label=rack":                                "zones.label",
		"zones.label=rack,zones.source=none":              "zones.label",
		"replicas=1,podDisruptionBudget.maxUnavailable=1": "podDisruptionBudget.maxUnavailable",
		"monitoring.podMonitor.interval=5s":               "monitoring.podMonitor",
		"monitoring.prometheusRule.labels.a=b":            "monitoring.prometheusRule",
		"monitoring.dashboard.labels.a=b":                 "monitoring.dashboard",
		`podLabels.app\.kubernetes\.io/name=x`:            "podLabels",
		"extraArgs={--auto-compaction-retention=5m}":      "extraArgs overrides",
		"backup.retention=30d":                            "backup",
		"upgrade.allowUnready=true":                       "upgrade.allowUnready",
	} {
		if got, err := render(t, values); !strings.Contains(got, "WARNING: "+want) {
			t.Errorf("%s: no warning begins with %q: %v", values, want, err)
		}
	}
	for _, values := range []string{"", everything + "," + additions} {
		if got, err := render(t, values); err != nil || strings.Contains(got, "WARNING") {
			t.Errorf("%q causes a warning or an error: %v\n%s", values, err, got)
		}
	}
}

// nodeAccepts runs a member's flags through the checks that a pod makes before it reads the number of pods.
func nodeAccepts(t *testing.T, flags ...string) (bool, string) {
	cmd := exec.Command(tc.Value(etcdbin.Braid())(t), append([]string{"statefulset", "start", "--pod-dir=.", "--replicas-file=absent", "--", "--name=b-0",
		"--listen-metrics-urls=http://127.0.0.1:0", "--advertise-client-urls=http://b-0.invalid:2379", "--initial-advertise-peer-urls=http://b-0.invalid:2380"}, flags...)...)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return strings.Contains(string(out), "open absent"), string(out)
}

func TestChartAndNodeAcceptTheSameValues(t *testing.T) {
	need(t, "helm")
	compare := func(values, flag string) {
		_, err := render(t, "", "--set-json="+values)
		if starts, out := nodeAccepts(t, flag); starts != (err == nil) {
			t.Errorf("%s: the chart says %q, and the node %q", values, refusal(err), out)
		}
	}
	for _, text := range []string{"0", "12", "010", "7d", "1h30m", "1.5h", "1.h", "300ms", "5µs", "2 hours", "1w 2d", "1h ", "0s", "2562047h",
		"1.5", "7x", "7D", "1mo", "1y", "1h30", "1..5h", "1,5h", "1e3", "2562048h", "99999w", "99999999999999999999"} {
		compare(`autoCompactionRetention="`+text+`"`, "--auto-compaction-retention="+text)
	}
	compare("autoCompactionRetention=1000000", "--auto-compaction-retention=1000000")
	for _, flag := range []string{"--snapshot-count=5000", "--snapshot-count 5000", "--discovery-token=t", "--wal-dir=w"} {
		compare(`extraArgs=["`+flag+`"]`, flag)
	}
}

func TestValuesThatWouldNotStartAreRefused(t *testing.T) {
	need(t, "helm")
	const backup = "backup.enabled=true,backup.claimName=c,"
	for values, want := range map[string]string{
		"image.repository=braid:0.4":                                      "not an image's name",
		"image.repository=https://example/b":                              "not an image's name",
		"image.digest=abc":                                                "digest",
		"persistence.size=20GB":                                           "size",
		"extraEnv[0].name=ETCD_DATA_DIR":                                  "extraEnv cannot hold",
		"extraEnv[0].name=ETCD_CONFIG_FILE":                               "extraEnv cannot hold",
		"extraEnv[0].name=ETCD_ZONE":                                      "extraEnv cannot hold",
		"service.nodePort=30000":                                          "needs service.type=NodePort",
		"service.type=NodePort,service.loadBalancerClass=c":               "needs service.type=LoadBalancer",
		"extraVolumes[0].name=data":                                       "extraVolumes cannot hold",
		"backup.enabled=true":                                             "either backup.destination or backup.claimName",
		backup + "backup.destination=s3://b":                              "either backup.destination or backup.claimName",
		backup + "backup.s3Endpoint=https://s":                            "needs backup.destination",
		backup + "backup.retention=30":                                    "must be a duration",
		backup + "backup.encryptTo={key}":                                 "encryptTo",
		"extraArgs={--log-level=warn},extraEnv[0].name=ETCD_LOG_LEVEL":    "extraEnv cannot hold",
		"tls.peer.enabled=true,tls.certManager.issuerRef.kind=Issuer":     "needs a name",
		"standby.endpoints={etcd:2379},extraArgs={--region-split-keys=m}": "one group",
		"zones.source=node,serviceAccount.create=false":                   "needs a serviceAccount.name",
	} {
		if _, err := render(t, values); !strings.Contains(refusal(err), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

func TestValuesReachTheirObjects(t *testing.T) {
	need(t, "helm")
	all, err := render(t, "", "--values=testdata/usual.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var metadata struct{ AppVersion string }
	tc.Must(t, yaml.Unmarshal(tc.Value(os.ReadFile(chart+"/Chart.yaml"))(t), &metadata))
	digest := `"braid:` + metadata.AppVersion + `@sha256:` + strings.Repeat("ab", 32) + `"`
	got := objects(all)
	for name, parts := range map[string][]string{
		"StatefulSet/store-braid": {digest, `{"name":"GOGC","value":"100"}`, `"envFrom":[{"configMapRef":{"name":"tuning"}}]`,
			`{"mountPath":"/jwt","name":"jwt"}`, `{"name":"jwt","secret":{"secretName":"jwt"}}`, `"serviceAccountName":"store"`,
			`"key":"disk"`, `"topologyKey":"kubernetes.io/hostname"},{"topologyKey":"rack"}]`, `"ScheduleAnyway"},{"maxSkew":2`,
			`"--standby-of=https://a:2379,https://b:2379"`, `"--standby-cacert=/etc/braid/standby-ca/ca.crt"`, `"--standby-user=root"`,
			`{"name":"standby-cert","secret":{"secretName":"etcd-client"}}`},
		"Job/store-braid-shrink":         {digest, `"key":"disk"`},
		"ServiceAccount/store":           {`"annotations":{"role":"backup"}`},
		"Service/store-braid":            {`"type":"LoadBalancer"`, `"nodePort":30379,"port":443,"targetPort":2379`, `"internal":"true"`, `"team":"data"`, `["10.0.0.0/8"]`},
		"NetworkPolicy/store-braid":      {`{"from":[{"namespaceSelector":{"matchLabels":{"team":"app"}}}],"ports":[{"port":2379}]}`},
		"Certificate/store-braid-client": {`"store.example.com"`},
		"Deployment/store-braid-backup": {digest, `["backup","s3://backups/main","--continuous"`, `"--s3-endpoint=https://s3.example.com"`, `"--retention=0"`,
			`"--encrypt-to=age1`, `"--interval=5s"`, `{"secretRef":{"name":"s3"}}`, `"serviceAccountName":"store"`, `"key":"disk"`,
			`{"name":"ETCDCTL_USER","value":"backup"}`, `{"key":"password","name":"backup-login"}`},
		// The backup's alerts select this ending, and those of the members exclude it.
		"PodMonitor/store-braid-backup": {`"app.kubernetes.io/component":"backup"`, `/braid-backup","targetLabel":"job"`},
		"PrometheusRule/store-braid":    {"BraidBackupStale", `"https://docs.example.com/braid/operations/alerts.md#continuous-backup"`},
	} {
		for _, part := range parts {
			if !strings.Contains(got[name], part) {
				t.Errorf("%s lacks %s:\n%s", name, part, got[name])
			}
		}
	}
	if strings.Contains(all, "file://") || strings.Contains(all, "WARNING") {
		t.Errorf("a link to a file or a warning remains:\n%s", all)
	}
	if strings.Contains(got["Deployment/store-braid-backup"], `"root"`) {
		t.Errorf("the backup has root's credentials:\n%s", got["Deployment/store-braid-backup"])
	}
	got = objects(tc.Value(render(t, "auth.passwordSecret=root,backup.enabled=true,backup.claimName=backups"))(t))
	if backup := got["Deployment/store-braid-backup"]; !strings.Contains(backup, `{"key":"password","name":"root"}`) {
		t.Errorf("without a password of its own, the backup lacks root's:\n%s", backup)
	}
	got = objects(tc.Value(render(t, "serviceAccount.create=false,serviceAccount.name=mine,zones.source=node"))(t))
	if got["ServiceAccount/mine"] != "" || !strings.Contains(got["ClusterRoleBinding/default:store-braid:zone"], `"name":"mine"`) {
		t.Errorf("an existing account gives %v", got)
	}
}

// After an upgrade, pods are expected to be unready.
func TestOnlyTheFirstHookChecksReadiness(t *testing.T) {
	need(t, "helm")
	for values, want := range map[string][]string{"": {"Job/store-braid-shrink"}, "upgrade.allowUnready=true": nil} {
		all, err := render(t, values)
		var got []string
		for name, object := range objects(all) {
			if strings.Contains(object, "ETCDCTL_READY_PORT") && !strings.Contains(object, "post-upgrade") {
				got = append(got, name)
			}
		}
		if err != nil || !slices.Equal(got, want) || strings.Count(all, "READY_PORT") != len(want) {
			t.Errorf("with %q, %v check readiness: %v", values, got, err)
		}
	}
}
