// Package statefulset keeps a cluster's members in step with the pods of a Kubernetes StatefulSet. The Helm chart
// runs it in place of a start script, because the image has no shell.
//
// Pod 0 founds the cluster, and the others start with --join (Starter). Members are removed before their pods
// are deleted (Shrink). A pod decides from its volume and the member list alone (plan.go), so any step can be
// interrupted and repeated. Only NodeLabel and Rollout use the Kubernetes API.
package statefulset

import (
	"fmt"
	"net/url"
	"regexp"
	"strconv"
)

// Address is a URL of one pod. Those of the other pods differ only in the ordinal.
type Address struct {
	Scheme, Set, Domain, Port string
	Ordinal                   int
}

var podHost = regexp.MustCompile(`^([^.]+)-(0|[1-9][0-9]{0,3})\.(.+)$`)

// ParseAddress reads SCHEME://SET-ORDINAL.DOMAIN:PORT.
func ParseAddress(text string) (Address, error) {
	u, err := url.Parse(text)
	if err != nil {
		return Address{}, err
	}
	m := podHost.FindStringSubmatch(u.Hostname())
	if m == nil || u.Port() == "" {
		return Address{}, fmt.Errorf("%q is not a pod's URL, such as http://braid-0.braid-peers.default.svc:2379", text)
	}
	ordinal, err := strconv.Atoi(m[2])
	return Address{Scheme: u.Scheme, Set: m[1], Ordinal: ordinal, Domain: m[3], Port: u.Port()}, err
}

// Of returns the same URL of another pod.
func (a Address) Of(ordinal int) Address {
	a.Ordinal = ordinal
	return a
}

// Pod returns the pod's name, which is also its member's.
func (a Address) Pod() string { return fmt.Sprintf("%s-%d", a.Set, a.Ordinal) }

// Host returns the pod's DNS name.
func (a Address) Host() string { return a.Pod() + "." + a.Domain }

func (a Address) String() string { return a.Scheme + "://" + a.Host() + ":" + a.Port }

// ordinalOf returns which pod of a's StatefulSet the URLs name, or -1 for a member that runs outside it.
func (a Address) ordinalOf(urls []string) int {
	for _, u := range urls {
		if b, err := ParseAddress(u); err == nil && b.Set == a.Set && b.Domain == a.Domain {
			return b.Ordinal
		}
	}
	return -1
}
