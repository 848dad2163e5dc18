package statefulset

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
)

// Starter prepares the start of one pod's node.
type Starter struct {
	Peer, Client Address
	DataDir      string
	// PodDir keeps its files when a container restarts, and loses them with the pod.
	PodDir string
	// ReplicasFile holds the number of pods. As a flag, a change of it would restart all of them.
	ReplicasFile string
	// Metrics is the node's metrics port, without TLS. Run closes it.
	Metrics net.Listener
	Connect Connect
	// JoinFlags give a node that joins the certificates of Connect.
	JoinFlags []string
	Log       *zap.Logger
}

// Run waits until the node can start, removes a member whose volume was lost, and returns the flags that tell the node
// how to find its cluster.
func (s *Starter) Run(ctx context.Context) ([]string, error) {
	handler := &waitingHandler{host: s.Client.Host()}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(s.Metrics) }()
	flags, err := s.prepare(ctx, handler)
	err = errors.Join(err, server.Close())
	if serveErr := <-served; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}
	if err != nil {
		return nil, err
	}
	return flags, os.WriteFile(s.ranFile(), nil, 0o600)
}

func (s *Starter) ranFile() string { return filepath.Join(s.PodDir, "ran") }

// tokenFile lets an interrupted first start be repeated with the same cluster id.
func (s *Starter) tokenFile() string { return s.DataDir + ".token" }

func (s *Starter) prepare(ctx context.Context, handler *waitingHandler) ([]string, error) {
	_, err := os.Stat(s.ranFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f := facts{peer: s.Peer, ran: err == nil}
	progress := progressLog{log: s.Log}
	for sawCluster := false; ; {
		if err := f.readVolume(s.DataDir); err != nil {
			return nil, err
		}
		others, err := s.otherPods()
		if err != nil {
			return nil, err
		}
		handler.empty.Store(f.volume == empty && !sawCluster)
		list, via, problem := s.Connect.list(ctx, others)
		f.list, f.allEmpty, f.removedIDs, sawCluster = list, false, nil, sawCluster || list != nil
		switch {
		case f.volume == empty && !sawCluster && s.Peer.Ordinal == 0, f.volume == restored && list == nil:
			notEmpty := s.checkAllEmpty(ctx, others)
			f.allEmpty, problem = notEmpty == nil, errors.Join(notEmpty, problem)
		case f.volume == empty && list != nil:
			if f.cramped, err = crampedBy(s.DataDir, diskspace.Assess); err != nil {
				return nil, err
			}
		case f.volume == member && f.sameClusterID() && f.listed() == nil:
			var status *adminpb.ClusterStatusResponse
			status, problem = s.Connect.status(ctx, via)
			f.removedIDs = status.GetRemovedStores()
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		next := f.next()
		switch next.action {
		case found:
			s.Log.Info("all volumes are empty; founding a new cluster")
			// A random token keeps volumes of an earlier installation out.
			if err := datadir.ReplaceFile(s.tokenFile(), []byte(rand.Text())); err != nil {
				return nil, err
			}
			return s.founderFlags()
		case resume:
			return s.founderFlags() // ignored unless the first start is unfinished (N4)
		case enter:
			// The pod's name may be that of a member that a scale-down or a lost volume has removed.
			return append([]string{"--join=" + via.String(), "--join-after-removal"}, s.JoinFlags...), nil
		case setAside:
			dir, err := moveAside(s.DataDir, f.memberID)
			if err != nil {
				return nil, err
			}
			s.Log.Warn("set aside the data of a former member; it uses space until you delete it", zap.String("path", dir))
			continue
		case remove:
			next.reason = fmt.Sprintf("the volume is empty; removing this pod's former member %x", next.member)
			progress.report(next.reason, nil)
			problem = s.Connect.remove(ctx, via, next.member)
		}
		if next.action != wait && problem == nil {
			continue
		}
		progress.report(next.reason, problem)
		if err := task.Sleep(ctx, retryInterval); err != nil {
			return nil, err
		}
	}
}

// founderFlags name only pod 0, so no other pod can found a cluster by itself.
func (s *Starter) founderFlags() ([]string, error) {
	founder := s.Peer.Of(0)
	flags := []string{"--initial-cluster=" + founder.Pod() + "=" + founder.String()}
	token, err := os.ReadFile(s.tokenFile())
	if errors.Is(err, fs.ErrNotExist) {
		return flags, nil
	}
	return append(flags, "--initial-cluster-token="+string(token)), err
}

// otherPods returns their client URLs.
func (s *Starter) otherPods() (pods []Address, err error) {
	replicas, err := readReplicas(s.ReplicasFile)
	if err != nil {
		return nil, err
	}
	for ordinal := range max(replicas, s.Client.Ordinal) {
		if ordinal != s.Client.Ordinal {
			pods = append(pods, s.Client.Of(ordinal))
		}
	}
	return pods, nil
}

func readReplicas(file string) (int, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	replicas, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || replicas < 1 {
		return 0, fmt.Errorf("%s must hold the number of pods, not %q", file, text)
	}
	return replicas, nil
}

func (s *Starter) checkAllEmpty(ctx context.Context, pods []Address) error {
	_, port, err := net.SplitHostPort(s.Metrics.Addr().String())
	if err != nil {
		return err
	}
	for _, pod := range pods {
		pod.Scheme, pod.Port = "http", port
		if err := checkEmpty(ctx, pod); err != nil {
			return err
		}
	}
	return nil
}
