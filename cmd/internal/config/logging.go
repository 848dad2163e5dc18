package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"

	"github.com/coreos/go-systemd/v22/journal"
	"go.etcd.io/etcd/client/pkg/v3/logutil"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"braid/cmd/internal/config/logfile"
)

// Special values of --log-outputs.
const (
	logDefault = "default" // stderr
	logStderr  = "stderr"
	logStdout  = "stdout"
	logJournal = "systemd/journal"
)

// BuildLogger makes the logger that the configuration asks for: etcd's encoder and field names,
// one line per message. The function it returns flushes and closes what was opened.
func (c *Config) BuildLogger() (*zap.Logger, func(), error) {
	level, err := zapcore.ParseLevel(c.LogLevel)
	if err != nil {
		return nil, nil, fmt.Errorf("--log-level: %w", err)
	}
	ec := logutil.DefaultZapLoggerConfig.EncoderConfig
	enc := zapcore.NewJSONEncoder(ec)
	if c.LogFormat == logutil.ConsoleLogFormat {
		enc = zapcore.NewConsoleEncoder(ec)
	}
	sink, closeSink, err := c.logSink()
	if err != nil {
		return nil, nil, err
	}
	core := zapcore.NewCore(enc, sink, level)
	lg := zap.New(core, zap.AddCaller(), zap.AddStacktrace(zapcore.DPanicLevel), zap.ErrorOutput(zapcore.Lock(os.Stderr)))
	return lg, func() {
		_ = lg.Sync() // stderr may not support it
		closeSink()
	}, nil
}

// logSink opens the outputs.
func (c *Config) logSink() (zapcore.WriteSyncer, func(), error) {
	var files []string
	var sinks []zapcore.WriteSyncer
	for _, out := range c.LogOutputs {
		switch out {
		case logDefault, logStderr, logStdout, logJournal:
			if len(c.LogOutputs) > 1 && (out == logDefault || out == logJournal) {
				return nil, nil, fmt.Errorf("multi logoutput for %q is not supported yet", out)
			}
		default:
			files = append(files, out)
		}
		switch out {
		case logDefault, logStderr:
			sinks = append(sinks, zapcore.Lock(os.Stderr))
		case logStdout:
			sinks = append(sinks, zapcore.Lock(os.Stdout))
		case logJournal:
			if !journal.Enabled() {
				return nil, nil, fmt.Errorf("--log-outputs=%s: there is no journal on this machine", out)
			}
			sinks = append(sinks, zapcore.AddSync(journalWriter{}))
		}
	}
	if c.EnableLogRotation && len(files) != 1 {
		return nil, nil, errors.New("--log-outputs requires a single file path when --log-rotate-config-json is defined")
	}
	var opened []*logfile.File
	closeFiles := func() {
		for _, file := range opened {
			_ = file.Close() // the last line is written; nobody is left to tell
		}
	}
	for _, name := range files {
		file, err := c.openLogOutput(name)
		if err != nil {
			closeFiles()
			return nil, nil, fmt.Errorf("--log-outputs: %w", err)
		}
		opened, sinks = append(opened, file), append(sinks, file)
	}
	return zapcore.NewMultiWriteSyncer(sinks...), closeFiles, nil
}

// openLogOutput opens a path or, as etcd does, a file URL.
func (c *Config) openLogOutput(name string) (*logfile.File, error) {
	if u, err := url.Parse(name); err == nil && u.Scheme == "file" {
		if u.Host != "" && u.Host != "localhost" {
			return nil, fmt.Errorf("%s: the host of a file URL must be empty or localhost", name)
		}
		name = u.Path
	}
	return logfile.Open(name, logfile.Options{Rotate: c.EnableLogRotation, Rotation: c.LogRotationJSON})
}

// IsLogFile reports whether a value of --log-outputs or --audit-log names a file, and not a stream.
func IsLogFile(name string) bool {
	return name != "" && name != logDefault && name != logJournal && standardStream(name) == nil
}

// LogsToFiles reports whether the node writes a file that logrotate might rotate.
func (c *Config) LogsToFiles() bool {
	return IsLogFile(c.AuditLog) || slices.ContainsFunc(c.LogOutputs, IsLogFile)
}

// standardStream returns the stream that a name or a link such as /dev/stdout stands for, or nil.
func standardStream(name string) *os.File {
	switch name {
	case logStdout:
		return os.Stdout
	case logStderr:
		return os.Stderr
	}
	if info, err := os.Lstat(name); err != nil || info.Mode().IsRegular() {
		return nil
	}
	target, err := os.Stat(name)
	if err != nil {
		return nil
	}
	for _, stream := range []*os.File{os.Stdout, os.Stderr} {
		if info, err := stream.Stat(); err == nil && os.SameFile(info, target) {
			return stream
		}
	}
	return nil
}

// journalWriter sends each line to systemd's journal with the priority of its level. A line that
// is not JSON (--log-format=console) has priority "info".
type journalWriter struct{}

func (journalWriter) Write(line []byte) (int, error) {
	var l struct {
		Level  zapcore.Level `json:"level"`
		Caller string        `json:"caller"`
	}
	pri := journal.PriInfo
	if json.Unmarshal(line, &l) == nil {
		switch l.Level {
		case zapcore.DebugLevel:
			pri = journal.PriDebug
		case zapcore.WarnLevel:
			pri = journal.PriWarning
		case zapcore.ErrorLevel:
			pri = journal.PriErr
		case zapcore.DPanicLevel, zapcore.PanicLevel, zapcore.FatalLevel:
			pri = journal.PriCrit
		}
	}
	err := journal.Send(string(line), pri, map[string]string{"PACKAGE": l.Caller, "SYSLOG_IDENTIFIER": "braid"})
	if err != nil {
		return os.Stderr.Write(line)
	}
	return len(line), nil
}
