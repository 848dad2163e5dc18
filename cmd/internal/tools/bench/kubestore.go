package bench

import (
	"context"
	"fmt"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// podsOneIn objects of a KubeStore are pods.
	podsOneIn = 10
	otherDir  = "configmaps/"
	// namespaceRun consecutive objects share a namespace, so that a batch of them goes to one region.
	namespaceRun   = 100
	namespaceBytes = 256e6
	namespacesMax  = 500
)

// KubeStore is the content of a large store with the realistic profile: pods, and other objects that never change.
// Trials add the Kubernetes nodes and their leases.
//
// Objects are dealt out to namespaces, each with its own region. Any number of them therefore fills all regions evenly.
type KubeStore struct {
	Objects, Bytes int64 // Bytes is the size of all values
}

// Validate reports a size that cannot be divided into pods and other objects.
func (s KubeStore) Validate() error {
	const least, sizeMin, sizeMax = 10_000, 100, 100_000
	if s.Objects < least || s.Objects > podsOneIn*kubePodsMax {
		return fmt.Errorf("there must be between %d and %d objects, not %d", least, podsOneIn*kubePodsMax, s.Objects)
	}
	if size := s.otherBytes(); size < sizeMin || size > sizeMax {
		return fmt.Errorf("the values' total size does not fit the number of objects: beside the pods, each must have between %d and %d bytes", sizeMin, sizeMax)
	}
	return nil
}

func (s KubeStore) otherBytes() int {
	pods := s.Objects / podsOneIn
	return int((s.Bytes - pods*int64(realisticBytes[kubePods])) / (s.Objects - pods))
}

// KubeContent is the part of a KubeStore that has been written.
type KubeContent struct {
	Pods, Others int
	Bytes        int64
}

// Part returns the content after step of so many equal steps.
func (s KubeStore) Part(step, steps int) KubeContent {
	part := func(all int64) int {
		return max(int(all*int64(step)/int64(steps))/namespaceRun, min(step, 1)) * namespaceRun
	}
	pods, others := part(s.Objects/podsOneIn), part(s.Objects-s.Objects/podsOneIn)
	return KubeContent{pods, others, int64(pods)*int64(realisticBytes[kubePods]) + int64(others)*int64(s.otherBytes())}
}

// namespaces returns the number for a directory. Leases take most writes, and fewer regions batch them better.
func (s KubeStore) namespaces(dir string) int {
	all := s.Part(1, 1)
	bytes := float64(all.Others) * float64(s.otherBytes())
	switch dir {
	case resources[kubeEvents].dir:
		return 1
	case resources[kubeLeases].dir:
		return 2
	case resources[kubeNodes].dir:
		return 6
	case resources[kubePods].dir:
		bytes = float64(all.Pods) * float64(realisticBytes[kubePods])
	}
	return min(max(int(bytes/namespaceBytes)+1, 6), namespacesMax)
}

func namespace(prefix, dir string, n int) string { return fmt.Sprintf("%s%sns-%03d/", prefix, dir, n) }

func (s KubeStore) splits(prefix string) (keys []string) {
	dirs := []string{otherDir}
	for _, r := range resources {
		dirs = append(dirs, r.dir)
	}
	for _, dir := range dirs {
		for n := range s.namespaces(dir) {
			keys = append(keys, namespace(prefix, dir, n))
		}
	}
	return keys[1:]
}

// Grow writes the objects of the options' Store that the store lacks of this content.
func (c *ControlPlane) Grow(ctx context.Context, to KubeContent) error {
	conns, err := c.target.Dial(ctx, 2*len(c.target.Endpoints))
	if err != nil {
		return err
	}
	defer CloseAll(conns)
	from := c.opts.content.Others
	c.opts.content.Pods = to.Pods
	if err := c.populate(ctx, conns, 0); err != nil {
		return err
	}
	values := newValueSource(c.opts.Store.otherBytes(), true, c.noise)
	err = c.create(ctx, conns, from, to.Others, values, func(i int) string { return c.opts.keyIn(otherDir, i, 0) }, func(int, int64) {})
	if err == nil {
		c.opts.content = to
	}
	return err
}

// Adopt continues with a store that an earlier ControlPlane grew to this content. Like a starting API server, it reads
// the revisions of the objects that it will update.
func (c *ControlPlane) Adopt(ctx context.Context, content KubeContent) error {
	conns, err := c.target.Dial(ctx, 1)
	if err != nil {
		return err
	}
	defer CloseAll(conns)
	c.owned, c.opts.content = true, content
	c.events.Store(time.Now().Unix()) // past the names of that one's events
	for _, r := range []resource{kubeLeases, kubeNodes, kubePods} {
		revisions := map[int]int64{}
		err := c.list(ctx, conns[0], r, &pb.RangeRequest{KeysOnly: true, Limit: 10_000}, func(key []byte, revision int64) error {
			index, err := strconv.Atoi(string(key[max(len(key)-len("000000000-00000000"), 0):][:9]))
			revisions[index] = revision
			return err
		})
		if err != nil {
			return fmt.Errorf("failed to read the stored objects: %w", err)
		}
		// An interrupted load may have left gaps. What follows the first one is written again.
		for i := 0; revisions[i] != 0 && (r != kubePods || i < content.Pods); i++ {
			c.objects[r] = append(c.objects[r], &object{revision: revisions[i]})
		}
	}
	if found := len(c.objects[kubePods]); found < content.Pods {
		return fmt.Errorf("the store lacks pod %d of %d", found, content.Pods)
	}
	return nil
}

// ListPods reads every pod at one revision, page after page, and returns their number.
func (c *ControlPlane) ListPods(ctx context.Context) (pods int, err error) {
	conns, err := c.target.Dial(ctx, 1)
	if err != nil {
		return 0, err
	}
	defer CloseAll(conns)
	err = c.list(ctx, conns[0], kubePods, &pb.RangeRequest{Limit: listPage}, func([]byte, int64) error { pods++; return nil })
	if want := len(c.objects[kubePods]); err == nil && pods < want {
		err = fmt.Errorf("listed %d pods of %d", pods, want)
	}
	return pods, err
}

// list completes req with the range of a kind, and visits each key and its revision.
func (c *ControlPlane) list(ctx context.Context, conn *clientv3.Client, r resource, req *pb.RangeRequest, visit func([]byte, int64) error) error {
	dir := c.opts.Prefix + resources[r].dir
	req.Key, req.RangeEnd = []byte(dir), []byte(clientv3.GetPrefixRangeEnd(dir))
	for read := int64(0); ; {
		resp, err := pb.NewKVClient(conn.ActiveConnection()).Range(ctx, req, anySize)
		if err != nil {
			return err
		}
		for _, kv := range resp.Kvs {
			if err := visit(kv.Key, kv.ModRevision); err != nil {
				return err
			}
		}
		if !resp.More || len(resp.Kvs) == 0 {
			return nil
		}
		if c.opts.Progress != nil {
			c.opts.Progress(Progress{Phase: "listing", Done: float64(read) / float64(read+resp.Count)})
		}
		read += int64(len(resp.Kvs))
		if req.Key = append(resp.Kvs[len(resp.Kvs)-1].Key, 0); req.Revision == 0 {
			req.Revision = resp.Header.Revision
		}
	}
}
