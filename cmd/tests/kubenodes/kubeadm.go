//go:build linux

package kubenodes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"braid/cmd/tests/etcdbin"
)

// Start returns a cluster whose first node runs the control plane on etcd. Every node runs any pod. Close it.
func Start(ctx context.Context, name string, nodes int) (*Cluster, error) {
	const image = repository + "/etcd:" + etcdbin.Version
	etcd, err := etcdbin.Etcd()
	if err != nil {
		return nil, err
	}
	c, err := Boot(ctx, name, nodes)
	if err != nil {
		return nil, err
	}
	err = c.Once("etcd-image", func() error { return c.LoadEtcd(ctx, etcd, image) })
	if err == nil {
		err = c.Once("tolerate-load", func() error { return c.tolerateLoad(ctx) })
	}
	if err == nil {
		err = c.init(ctx, image, "patches: {directory: "+patchDir+"}\n", singleConfig)
	}
	for _, m := range c.Nodes[1:] {
		if err == nil {
			err = c.Once("join-"+m.Name, func() error { return m.kubeadm(ctx, "join", joinConfig+nodeConfig) })
		}
	}
	if err == nil {
		_, err = c.Kubectl(ctx, "wait", "nodes", "--all", "--for=condition=Ready", "--timeout", Patience.String())
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

const patchDir = "/root/patches"

// tolerateLoad removes the health checks of the only control plane, which on a busy host would cut its connections
// and restart it. It also keeps etcd from waiting for the disk, or behind pods for the CPU.
func (c *Cluster) tolerateLoad(ctx context.Context) error {
	first := c.Nodes[0]
	for _, name := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"} {
		container := "name: " + name + ", livenessProbe: null, startupProbe: null, readinessProbe: null"
		if name == "etcd" {
			container += `, resources: {requests: {cpu: 300m}}, env: [{name: ETCD_UNSAFE_NO_FSYNC, value: "true"}]`
		}
		if err := first.WriteFile(ctx, patchDir+"/"+name+".yaml", "spec: {containers: [{"+container+"}]}"); err != nil {
			return err
		}
	}
	if err := c.Hub.WriteFile(ctx, "/etc/haproxy/haproxy.cfg", fmt.Sprintf(forwarderConfig, first.Addr)); err != nil {
		return err
	}
	_, err := c.Hub.Run(ctx, "systemctl restart haproxy")
	return err
}

// Init runs kubeadm init on the first node, and waits for cluster DNS. The store runs from a loaded image, which
// kubeadm requires to be named REPOSITORY/etcd:TAG.
func (c *Cluster) Init(ctx context.Context, etcdImage string) error {
	return c.init(ctx, etcdImage, "", "")
}

// init appends the extras to the InitConfiguration and the ClusterConfiguration.
func (c *Cluster) init(ctx context.Context, etcdImage, initExtra, clusterExtra string) error {
	etcdRepository, etcdTag, ok := strings.Cut(etcdImage, "/etcd:")
	if !ok {
		return fmt.Errorf("the image %q is not named REPOSITORY/etcd:TAG", etcdImage)
	}
	first := c.Nodes[0]
	config := fmt.Sprintf(initConfig, first.Addr) + nodeConfig + initExtra + fmt.Sprintf(clusterConfig, etcdRepository, etcdTag) + clusterExtra
	err := c.Once("init", func() error {
		if err := first.kubeadm(ctx, "init --upload-certs", config+componentConfig); err != nil {
			return err
		}
		_, err := first.Run(ctx, "cp /etc/kubernetes/admin.conf "+SharedMount)
		return err
	})
	if err != nil {
		return err
	}
	return c.Once("dns", func() error {
		patch, err := json.Marshal(map[string]map[string]string{"data": {"Corefile": corefile}})
		if err != nil {
			return err
		}
		for _, args := range [][]string{
			{"patch", "configmap", "coredns", "-p", string(patch)},
			{"scale", "deployment", "coredns", "--replicas=1"},
			{"rollout", "restart", "deployment", "coredns"},
			{"rollout", "status", "deployment", "coredns", "--timeout", Patience.String()},
		} {
			if _, err := c.Kubectl(ctx, append(args, "-n", "kube-system")...); err != nil {
				return err
			}
		}
		return nil
	})
}

// Join runs kubeadm join --control-plane on the node.
func (m *Machine) Join(ctx context.Context) error {
	return m.kubeadm(ctx, "join", joinConfig+fmt.Sprintf(controlPlaneConfig, m.Addr)+nodeConfig)
}

func (m *Machine) kubeadm(ctx context.Context, command, config string) error {
	if err := m.WriteFile(ctx, "/root/kubeadm.yaml", config); err != nil {
		return err
	}
	_, err := m.Run(ctx, "kubeadm "+command+" --config /root/kubeadm.yaml 2>&1 | tee /root/kubeadm.log")
	return err
}

// The cluster cannot be reached from outside, so its secrets are fixed.
const (
	token          = "braid0.0123456789abcdef"
	certificateKey = "abababababababababababababababababababababababababababababababab"
)

const initConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: ` + token + `}]
certificateKey: ` + certificateKey + `
localAPIEndpoint: {advertiseAddress: %s}
`

const joinConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
discovery:
  bootstrapToken: {apiServerEndpoint: "` + hubAddr + `:6443", token: ` + token + `, unsafeSkipCAVerification: true}
`

const controlPlaneConfig = `controlPlane:
  certificateKey: ` + certificateKey + `
  localAPIEndpoint: {advertiseAddress: %s}
`

// nodeConfig skips the checks that judge the host.
const nodeConfig = `nodeRegistration:
  taints: []
  imagePullPolicy: Never
  ignorePreflightErrors: [SystemVerification, NumCPU, Swap]
timeouts: {controlPlaneComponentHealthCheck: 10m, kubeletHealthCheck: 10m, kubernetesAPICall: 5m, etcdAPICall: 5m, tlsBootstrap: 10m}
`

const clusterConfig = `---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v` + KubernetesVersion + `
controlPlaneEndpoint: "` + hubAddr + `:6443"
imageRepository: ` + repository + `
encryptionAlgorithm: ECDSA-P256
networking: {podSubnet: 10.244.0.0/16}
dns: {imageTag: conda}
etcd:
  local: {imageRepository: %q, imageTag: %q}
`

const forwarderConfig = `listen kube-apiserver
    bind :6443
    timeout connect 1m
    timeout client 1h
    timeout server 1h
    server only %s:6443
`

// singleConfig keeps a busy host from costing the only controllers their leadership, and the nodes their readiness.
// It also copies the zone of a node to its pods, as Kubernetes does by default from 1.35.
const singleConfig = `controllerManager: {extraArgs: [{name: leader-elect, value: "false"}, {name: node-monitor-grace-period, value: 10m}]}
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
apiServer: {extraArgs: [{name: feature-gates, value: PodTopologyLabelsAdmission=true}]}
`

// componentConfig keeps the kubelet and kube-proxy from changing the host's settings, and from acting on its disk use.
// In nftables mode, kube-proxy has lost all Services after failing to delete a set's element.
const componentConfig = `---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
protectKernelDefaults: true
failSwapOn: false
oomScoreAdj: 0
resolvConf: ""
evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
imageGCHighThresholdPercent: 100
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: iptables
iptables: {localhostNodePorts: false}
oomScoreAdj: 0
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
`

// corefile is kubeadm's without forwarding, which has no upstream, and without the cache that it turns off for the
// cluster's names in a syntax too new for this CoreDNS.
const corefile = `.:53 {
    errors
    health
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
        ttl 30
    }
    loadbalance
}
`
