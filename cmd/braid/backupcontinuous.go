package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/continuous"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/base/endpoint"
)

// continuousFlags are those of "braid backup --continuous".
type continuousFlags struct {
	enabled bool
	only    *pflag.FlagSet // need --continuous
	options continuous.Options
	metrics string
}

const continuousHelp = `

With --continuous, DEST is a repository that receives a full backup and then every revision, until the command is
stopped. A later run continues it. "braid restore DEST --list" shows what it can restore. The cluster may also be etcd.`

func (f *continuousFlags) register(cmd *cobra.Command) {
	cmd.Long += continuousHelp
	f.only = pflag.NewFlagSet("", pflag.ContinueOnError)
	o := &f.options
	f.only.DurationVar(&o.Interval, "interval", 2*time.Second, "with --continuous: time between uploads of changes")
	f.only.DurationVar(&o.FullInterval, "full-interval", 24*time.Hour, "with --continuous: time between full backups")
	f.only.DurationVar(&o.Retention, "retention", 7*24*time.Hour, "with --continuous: how far back to keep restore points; 0 keeps all")
	f.only.BoolVar(&o.NewTimeline, "new-timeline", false, "with --continuous: accept a cluster that was restored or replaced since the last run")
	f.only.BoolVar(&o.NewRepository, "new-repository", false, "with --continuous: accept a DEST that has become empty, or has another or an older repository than at the last run")
	f.only.BoolVar(&o.RequireRepository, "require-repository", false, "with --continuous: refuse an empty DEST, even if no earlier run is known")
	f.only.StringVar(&o.WorkDir, "work-dir", "", "with --continuous: directory for changes that wait for DEST, etcd's snapshots, and the record of the last run (default: $TMPDIR or /tmp, and ~/.local/state/braid for what the next run needs)")
	f.only.StringVar(&f.metrics, "listen-metrics", "", "with --continuous: HOST:PORT on which to serve /metrics")
	cmd.Flags().AddFlagSet(f.only)
	cmd.Flags().BoolVar(&f.enabled, "continuous", false, "keep backing up every revision, for point-in-time restores")
	cmd.MarkFlagsMutuallyExclusive("continuous", "verify", "generate-key")
}

func (f *continuousFlags) check() error {
	var problem string
	switch o := &f.options; {
	case !f.enabled:
		f.only.VisitAll(func(fl *pflag.Flag) {
			if fl.Changed {
				problem = "--" + fl.Name + " needs --continuous"
			}
		})
	case o.Interval < 10*time.Millisecond:
		problem = "--interval must be at least 10ms"
	case o.FullInterval < time.Second:
		problem = "--full-interval must be at least 1s"
	case o.Retention < 0:
		problem = "--retention must not be negative"
	case f.metrics != "":
		e, err := endpoint.Parse(f.metrics)
		if f.metrics = e.Address; err != nil || e.Scheme != "" && e.Scheme != "http" {
			problem = "--listen-metrics must be HOST:PORT or http://HOST:PORT"
		}
	}
	if problem != "" {
		return &config.UsageError{Msg: problem}
	}
	return nil
}

// run backs up until ctx ends.
func (f *continuousFlags) run(ctx context.Context, client *clientFlags, dest destination, rangeBytes int64) (err error) {
	o := f.options
	o.Store, o.Location, o.Keys, o.RangeBytes = dest.store, dest.location, dest.keys, rangeBytes
	var closeLog func()
	if o.Logger, closeLog, err = config.Default().BuildLogger(); err != nil {
		return err
	}
	defer closeLog()
	var flushLog func()
	o.Logger, flushLog = logbudget.Limit(o.Logger)
	defer flushLog()
	o.StateDir = o.WorkDir
	if o.WorkDir == "" {
		o.WorkDir, o.StateDir = os.TempDir(), continuous.DefaultStateDir(o.Logger)
	}
	client.sharedCredentials = sync.OnceValues(func() (credentials.TransportCredentials, error) { return client.credentials(o.Logger) })
	if o.Source, err = client.openSource(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.Source.Close()) }()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if o.Metrics = registry; f.metrics != "" {
		stop, err := serveMetrics(f.metrics, registry, o.Logger)
		if err != nil {
			return err
		}
		defer stop()
	}
	switch err = continuous.Run(ctx, o); {
	case errors.Is(err, continuous.ErrOtherHistory):
		return fmt.Errorf("%w; check --endpoints, and if the cluster was restored or replaced, run once with --new-timeline", err)
	case changes.Denied(err):
		return fmt.Errorf("%w%s", err, loginHint(err))
	case errors.Is(err, repository.ErrAbsent) && o.RequireRepository:
		return fmt.Errorf("%w; bring it back, or to start a new one, run once with --new-repository in place of --require-repository", err)
	case errors.Is(err, repository.ErrAbsent):
		return fmt.Errorf("%w; bring it back, or to start a new one, run once with --new-repository", err)
	case errors.Is(err, repository.ErrReplaced):
		return fmt.Errorf("%w; bring the right one back, or to continue the one that is there, run once with --new-repository", err)
	case errors.Is(err, repository.ErrNotRepository):
		return fmt.Errorf("%w; name one, or an empty destination", err)
	}
	return explainKeys(err)
}

func (f *clientFlags) openSource() (*changes.Source, error) {
	return changes.Open(changes.Config{Endpoints: f.endpoints, User: f.user, Password: f.password, Timeout: f.timeout,
		Dial: func(endpoint string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
			return f.dialWithin(endpoint, f.dialTimeout, options...)
		}})
}

func serveMetrics(address string, metrics prometheus.Gatherer, log *zap.Logger) (stop func(), err error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("--listen-metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	server, done := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}, make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error("failed to serve metrics", zap.Error(err))
		}
	}()
	return func() {
		_ = server.Close() // a scrape that is cut off loses nothing
		<-done
	}, nil
}

// verifyRepository reads all of a repository, and then lists it.
func verifyRepository(ctx context.Context, cmd *cobra.Command, r *repository.Reader, format string) error {
	began := time.Now()
	progress, finish := showProgress(cmd.ErrOrStderr(), "verifying")
	err := r.Verify(ctx, progress)
	if finish(); err != nil {
		return explainKeys(err)
	}
	if format != "json" {
		fmt.Fprintf(cmd.OutOrStdout(), "verified all restore points in %v\n", time.Since(began).Round(time.Millisecond))
	}
	return printPoints(cmd.OutOrStdout(), format, r.Catalog)
}
