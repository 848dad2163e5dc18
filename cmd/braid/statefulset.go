package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/client/pkg/v3/logutil"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/server/node"
	"braid/cmd/internal/tools/statefulset"
)

func statefulSetCommand() *cobra.Command {
	return group("statefulset", "keep members in step with the pods of a StatefulSet; run by the Helm chart", podStartCommand(), shrinkCommand(), rolloutCommand(), zoneCommand())
}

func podStartCommand() *cobra.Command {
	var f clientFlags
	var s statefulset.Starter
	var zoneFile string
	cmd := &cobra.Command{Use: "start --pod-dir DIR --replicas-file FILE -- NODE-FLAGS", Short: "found or join the cluster if necessary, then run the node",
		RunE: func(cmd *cobra.Command, args []string) error {
			if s.PodDir == "" || s.ReplicasFile == "" {
				return &config.UsageError{Msg: "usage: " + cmd.UseLine()}
			}
			if zoneFile != "" {
				zone, err := os.ReadFile(zoneFile)
				if err != nil {
					return err
				}
				args = slices.Insert(args, 0, "--zone="+string(zone))
			}
			cfg, err := podConfig(args, &s)
			if err != nil {
				return err
			}
			if s.Connect, err = f.connector(cmd); err != nil {
				return err
			}
			s.JoinFlags = []string{"--join-cacert=" + f.tls.TrustedCAFile, "--join-cert=" + f.tls.CertFile, "--join-key=" + f.tls.KeyFile,
				fmt.Sprint("--join-insecure-skip-tls-verify=", f.insecureSkipVerify)}
			initial, err := preparePod(cmd.Context(), cfg, &s)
			if errors.Is(err, context.Canceled) {
				return nil // the pod is being deleted
			} else if err != nil {
				return err
			}
			program, err := os.Executable()
			if err != nil {
				return err
			}
			environ := os.Environ()
			if f.user != "" && strings.HasPrefix(initial[0], "--join=") {
				initial, environ = append(initial, "--join-user="+f.user), append(environ, "ETCD_JOIN_PASSWORD="+f.password)
			}
			if cfg.Zone == "" && slices.Contains(args, "--zone=") { // Kubernetes has not labelled the pod
				initial = append(initial, "--expect-zone")
			}
			return syscall.Exec(program, slices.Concat([]string{program}, args, initial), environ)
		}}
	cmd.Flags().StringVar(&s.PodDir, "pod-dir", "", "writable directory that lives as long as the pod")
	cmd.Flags().StringVar(&s.ReplicasFile, "replicas-file", "", "file with the number of pods")
	cmd.Flags().StringVar(&zoneFile, "zone-file", "", "file with the value for --zone")
	f.register(cmd)
	return cmd
}

// podConfig checks the node's flags before any member is changed, and takes the pod's addresses from them.
func podConfig(args []string, s *statefulset.Starter) (*config.Config, error) {
	p, err := config.Parse(args, os.Environ())
	if err != nil {
		return nil, err
	}
	cfg := p.Config
	switch {
	case cfg == nil || p.File != "" || cfg.WALDir != "" || cfg.ForceNewCluster || cfg.Discovery.Enabled() || cfg.Join.Enabled():
		return nil, errors.New("a pod needs a node's flags, without --config-file, --wal-dir, --force-new-cluster, --join and discovery")
	case len(cfg.InitialAdvertisePeerURLs) != 1 || len(cfg.AdvertiseClientURLs) == 0 || len(cfg.ListenMetricsURLs) == 0 || cfg.ListenMetricsURLs[0].Scheme != "http":
		return nil, errors.New("a pod needs one peer URL, a client URL, and an http URL in --listen-metrics-urls")
	}
	if s.Peer, err = statefulset.ParseAddress(cfg.InitialAdvertisePeerURLs[0].String()); err != nil {
		return nil, fmt.Errorf("--initial-advertise-peer-urls: %w", err)
	}
	if s.Client, err = statefulset.ParseAddress(cfg.AdvertiseClientURLs[0].String()); err != nil {
		return nil, fmt.Errorf("--advertise-client-urls: %w", err)
	}
	if cfg.Name != s.Peer.Pod() {
		return nil, fmt.Errorf("--name must be the pod's name, %s", s.Peer.Pod())
	}
	if s.DataDir, err = filepath.Abs(cfg.DataDir); err != nil {
		return nil, err
	}
	return cfg, node.Validate(cfg)
}

func preparePod(ctx context.Context, cfg *config.Config, s *statefulset.Starter) ([]string, error) {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	log, closeLog, err := cfg.BuildLogger()
	if err != nil {
		return nil, err
	}
	defer closeLog()
	log, flushLog := logbudget.Limit(log)
	defer flushLog()
	s.Log = log
	if cfg.Zone == "" {
		log.Info("this pod has no zone; replicas are placed without regard to zones")
	}
	if s.Metrics, err = net.Listen("tcp", cfg.ListenMetricsURLs[0].Host); err != nil {
		return nil, err
	}
	return s.Run(ctx)
}

func shrinkCommand() *cobra.Command {
	var f clientFlags
	var replicas int
	var replicasFile string
	var readyPort uint16
	cmd := &cobra.Command{Use: "shrink --replicas N", Short: "remove the members of the pods that a scale-down to N would delete", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if replicas < 1 {
				return &config.UsageError{Msg: "--replicas must be at least 1"}
			}
			connect, err := f.connector(cmd)
			if err != nil {
				return err
			}
			client, err := statefulset.ParseAddress(f.endpoints[0])
			if err != nil {
				return usage(fmt.Errorf("--endpoints: %w", err))
			}
			log, err := logutil.CreateDefaultZapLogger(zap.InfoLevel)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return statefulset.Shrink(ctx, connect, client, replicas, replicasFile, readyPort, log)
		}}
	cmd.Flags().IntVar(&replicas, "replicas", 0, "number of pods that stay")
	cmd.Flags().StringVar(&replicasFile, "replicas-file", "", "file with the number of pods so far; unless N is lower, the cluster need not respond")
	cmd.Flags().Uint16Var(&readyPort, "ready-port", 0, "fail unless the pods that stay, except the highest, pass /readyz on this HTTP port, and each is ok to stop")
	f.register(cmd)
	return cmd
}

func rolloutCommand() *cobra.Command {
	var r statefulset.Rollout
	var accountDir string
	cmd := &cobra.Command{Use: "rollout NAMESPACE NAME", Short: "give the new revision of a StatefulSet to one pod after the other", Args: exactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			r.Namespace, r.Name = args[0], args[1]
			r.API, err = kubernetesAPI(accountDir)
			if err != nil {
				return err
			}
			r.Log, err = logutil.CreateDefaultZapLogger(zap.InfoLevel)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return r.Run(ctx)
		}}
	cmd.Flags().BoolVar(&r.AllowUnready, "allow-unready", false, "restart a pod although one with the old revision is not ready")
	cmd.Flags().StringVar(&accountDir, "account-dir", podAccountDir, "directory with the service account's token and ca.crt")
	return cmd
}

func zoneCommand() *cobra.Command {
	return &cobra.Command{Use: "zone NODE LABEL FILE", Short: "write a label of a Kubernetes node to a file, using the pod's service account", Args: exactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			api, err := kubernetesAPI(podAccountDir)
			if err != nil {
				return err
			}
			zone, err := api.NodeLabel(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			return os.WriteFile(args[2], []byte(zone), 0o600)
		}}
}

const podAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

func kubernetesAPI(accountDir string) (*statefulset.API, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("not in a pod: KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set")
	}
	return statefulset.NewAPI(net.JoinHostPort(host, port), accountDir)
}

// connector returns a way to reach any pod with the flags' certificates and user. Like all traffic between members,
// it ignores the proxy variables.
func (f *clientFlags) connector(cmd *cobra.Command) (statefulset.Connect, error) {
	if err := f.environment(cmd.Flags()); err != nil {
		return nil, err
	}
	return func(ctx context.Context, url string) (context.Context, *grpc.ClientConn, error) {
		return f.connect(ctx, url, f.dialTimeout, grpc.WithNoProxy())
	}, f.identify(cmd)
}
