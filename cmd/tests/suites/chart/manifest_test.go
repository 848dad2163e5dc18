package chart

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	tc "braid/cmd/tests/testcluster"
)

// object has the fields of a rendered object that the test acts on.
type object struct {
	Kind     string
	Metadata struct {
		Name        string
		Annotations map[string]string
	}
	Data map[string]string
	Spec struct {
		Replicas             int
		ServiceName          string
		Template             struct{ Spec podSpec }
		VolumeClaimTemplates []struct{ Metadata struct{ Name string } }
	}
}

type podSpec struct {
	SecurityContext struct{ RunAsUser, RunAsGroup int }
	Containers      []container
	Volumes         []volume
}

type container struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   *struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef *struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	LivenessProbe, ReadinessProbe *probe
	VolumeMounts                  []struct {
		Name, MountPath string
		ReadOnly        bool
	}
}

type probe struct{ HTTPGet struct{ Path, Port string } }

type volume struct {
	Name                  string
	EmptyDir              *struct{}
	ConfigMap             *struct{ Name string }
	Secret                *struct{ SecretName string }
	PersistentVolumeClaim *struct{ ClaimName string }
}

type manifests []object

// render runs Helm without the user's own settings.
func render(t *testing.T, values string, replicas int) (all manifests) {
	helm := bounds.Prepare(t, "helm", "template", "store", "../../../dist/chart", "--namespace="+namespace, "--set="+values, fmt.Sprint("--set=replicas=", replicas))
	helm.Cmd.Env = append(helm.Cmd.Env, "HOME="+t.TempDir())
	for document := range strings.SplitSeq(helm.Start().Text(), "\n---\n") {
		var o object
		tc.Must(t, yaml.Unmarshal([]byte(document), &o))
		all = append(all, o)
	}
	return all
}

// only returns the one object of a kind that is a certain hook of Helm, or none if hook is empty. It leaves out the
// rollout, which needs an API server.
func (all manifests) only(t *testing.T, kind, hook string) object {
	t.Helper()
	var found []object
	for _, o := range all {
		if o.Kind == kind && !strings.HasSuffix(o.Metadata.Name, "-rollout") && strings.Contains(o.Metadata.Annotations["helm.sh/hook"], hook) {
			found = append(found, o)
		}
	}
	if len(found) != 1 {
		t.Fatalf("the chart has %d objects of kind %s and hook %q", len(found), kind, hook)
	}
	return found[0]
}
