// Package dataset generates the keys and values of realistic stores from their numbers.
package dataset

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
)

const gib = 1 << 30

// Set is one kind of data.
type Set struct {
	Name string
	// FullKeys is the number of keys of a large store, and FullDisk about the disk space of one copy of them.
	FullKeys, FullDisk int64
	// VolumePrefix is followed by a volume's digit.
	VolumePrefix string
	// AppendName appends the rest of key i. Names ascend with i.
	AppendName func(b []byte, i int64) []byte
	// AppendValue appends a value of key i. All that varies between its versions comes from the seed.
	AppendValue func(b []byte, i int64, seed uint64) []byte
}

var (
	// Files are the paths and attributes of a file system: small keys with small values.
	Files = Set{"files", 100_000_000, 8 * gib, "/fs/volume-", appendFileName, appendInode}
	// Objects are Kubernetes' pods, which compress well.
	Objects = Set{"objects", 80 * gib / PodBytes, 12 * gib, "/registry/pods/team-", appendPodName, appendPod}
)

// Mix is the output function of SplitMix64.
func Mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// appendPadded is the verb %0*d, at a fraction of its cost.
func appendPadded(b []byte, n int64, width int) []byte {
	var buf [20]byte
	digits := strconv.AppendInt(buf[:0], n, 10)
	for range width - len(digits) {
		b = append(b, '0')
	}
	return append(b, digits...)
}

// appendHex appends the digits of so many random bytes.
func appendHex(b []byte, seed uint64, bytes int) []byte {
	var buf [8]byte
	for ; bytes > 0; bytes -= len(buf) {
		seed = Mix(seed)
		binary.LittleEndian.PutUint64(buf[:], seed)
		b = hex.AppendEncode(b, buf[:min(bytes, len(buf))])
	}
	return b
}

const filesPerDirectory = 100

func appendFileName(b []byte, i int64) []byte {
	b = appendPadded(append(b, "dir-"...), i/filesPerDirectory, 8)
	b = appendPadded(append(b, "/part-"...), i%filesPerDirectory, 2)
	b = appendHex(append(b, '-'), uint64(i), 2)
	return append(b, ".parquet"...)
}

// appendInode appends a file's attributes. The files of a directory have one owner and similar times.
func appendInode(b []byte, i int64, seed uint64) []byte {
	const regularFile, firstUser, firstSecond = 0o100644, 1000, 1_700_000_000
	directory := Mix(uint64(i / filesPerDirectory))
	owner := firstUser + directory%50
	created := firstSecond + directory%(1<<24)
	size := Mix(seed) % (1 << 24)
	modified := created + seed%256
	for _, field := range [...]uint64{uint64(i), regularFile, owner, owner, 1, size, created, modified, modified} {
		b = binary.LittleEndian.AppendUint64(b, field)
	}
	return b
}

const (
	podsPerDeployment = 50
	// PodBytes is the mean size of a pod with its key, rounded down.
	PodBytes = 4096
)

func appendPodName(b []byte, i int64) []byte {
	b = appendPadded(append(b, "service-"...), i/podsPerDeployment, 7)
	b = appendPadded(append(b, '-'), i%podsPerDeployment, 2)
	return appendHex(b, uint64(i), 2)
}

// podContainer is most of a pod. As in a real cluster, pods differ only in names, ids and addresses.
var podContainer = func() []byte {
	b := []byte(`","imagePullPolicy":"IfNotPresent","resources":{"limits":{"memory":"512Mi"},"requests":{"cpu":"100m","memory":"512Mi"}},"env":[`)
	for _, name := range []string{"name", "namespace", "uid", "labels", "annotations"} {
		b = fmt.Appendf(b, `{"name":"POD_%s","valueFrom":{"fieldRef":{"apiVersion":"v1","fieldPath":"metadata.%s"}}},`, name, name)
	}
	b = b[:len(b)-1]
	b = append(b, ']')
	for _, probe := range []string{"liveness", "readiness", "startup"} {
		b = fmt.Appendf(b, `,"%sProbe":{"httpGet":{"path":"/healthz","port":8080,"scheme":"HTTP"},"timeoutSeconds":1,"periodSeconds":10,"failureThreshold":3}`, probe)
	}
	return append(b, '}')
}()

// appendPod appends a pod in JSON, with two to five containers.
func appendPod(b []byte, i int64, seed uint64) []byte {
	deployment := Mix(uint64(i / podsPerDeployment))
	b = appendPodName(append(b, `{"kind":"Pod","apiVersion":"v1","metadata":{"name":"`...), i)
	b = appendHex(append(b, `","uid":"`...), uint64(i), 16)
	b = appendHex(append(b, `","labels":{"pod-template-hash":"`...), deployment, 5)
	b = append(b, `"}},"spec":{"containers":[`...)
	for container := range 2 + i/podsPerDeployment%4 {
		if container > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendInt(append(b, `{"name":"worker-`...), container, 10)
		b = appendHex(append(b, `","image":"registry.example.com/service:git-`...), deployment, 4)
		b = append(b, podContainer...)
	}
	b = strconv.AppendUint(append(b, `],"restartPolicy":"Always","dnsPolicy":"ClusterFirst","nodeName":"node-`...), seed%5000, 10)
	b = appendHex(append(b, `"},"status":{"phase":"Running","podIP":"fd00::`...), seed, 2)
	return append(b, `"}}`...)
}
