package server

import (
	"fmt"
	"io"
	"net/url"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zapgrpc"
	"google.golang.org/grpc/grpclog"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/base/version"
)

// ready says where clients connect: in the log, in etcd's words, which harnesses wait for, and in a
// line for people; and to the init system. Programs that read the output of both streams expect
// log entries only, so the line goes to stdout just where the log does not show.
func ready(cfg *config.Config, lg *zap.Logger, stdout io.Writer) {
	lg.Info("ready to serve client requests")
	serving := func(traffic string, urls []url.URL) {
		for _, u := range urls {
			msg := "serving client traffic securely"
			if !config.Secure(u) {
				msg = "serving client traffic insecurely; this is strongly discouraged!"
			}
			lg.Info(msg, zap.String("traffic", traffic), zap.String("address", config.Address(u)))
		}
	}
	if len(cfg.ListenClientHTTPURLs) == 0 {
		serving("grpc+http", cfg.ListenClientURLs)
	} else {
		serving("grpc", cfg.ListenClientURLs)
		serving("http", cfg.ListenClientHTTPURLs)
	}
	line := fmt.Sprintf("braid is ready: clients connect to %s", types.URLs(cfg.AdvertiseClientURLs))
	lg.Info(line)
	if !logsToStderr(cfg) {
		go fmt.Fprintln(stdout, line) // a pipe that nobody reads must delay neither the init system nor a signal
	}
	if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
		lg.Warn("failed to notify systemd for readiness", zap.Error(err))
	}
}

// announce logs what is about to be started and what the configuration has to say.
func announce(lg *zap.Logger, p *config.Parsed, args []string) {
	v := version.Get()
	lg.Info("starting braid", append([]zap.Field{
		zap.String("braid-version", v.Version), zap.String("etcd-version", version.Etcd), zap.String("git-sha", v.Commit),
		zap.String("go-version", v.Go), zap.String("platform", v.Platform), zap.Strings("args", config.RedactArgs(args)),
		zap.Duration("timer-slack-in-force", timerSlack()),
	}, p.Config.Fields()...)...)
	for _, n := range p.Notices {
		if ce := lg.Check(n.Level, n.Text); ce != nil {
			ce.Write(n.Fields...)
		}
	}
}

// setGRPCLog keeps gRPC's own chatter out of the log unless it is asked for.
func setGRPCLog(level string, lg *zap.Logger) {
	if level == zapcore.DebugLevel.String() {
		grpclog.SetLoggerV2(zapgrpc.NewLogger(lg))
		return
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, logbudget.Writer(lg, zapcore.ErrorLevel, "gRPC error")))
}

func logsToStderr(cfg *config.Config) bool {
	for _, o := range cfg.LogOutputs {
		if o == "default" || o == "stderr" {
			return true
		}
	}
	return false
}
