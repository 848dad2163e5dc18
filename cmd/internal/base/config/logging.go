package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/journal"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/logutil"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"gopkg.in/natefinch/lumberjack.v2"

	"braid/cmd/internal/base/config/logfile"
	"braid/cmd/internal/base/config/logqueue"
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
	outputs, err := c.openLogOutputs()
	if err != nil {
		return nil, nil, err
	}
	c.logDropped = new(atomic.Uint64)
	var queues []*logqueue.Queue
	var sinks []zapcore.WriteSyncer
	for _, output := range outputs {
		queue := queueLogOutput(output, enc.Clone(), c.logDropped)
		queues, sinks = append(queues, queue), append(sinks, queue)
	}
	core := zapcore.NewCore(enc, zapcore.NewMultiWriteSyncer(sinks...), level)
	lg := zap.New(core, zap.AddCaller(), zap.AddStacktrace(zapcore.DPanicLevel), zap.ErrorOutput(zapcore.Lock(os.Stderr)))
	return lg, func() {
		for _, queue := range queues {
			_ = queue.Close() // the output is blocked, so nobody can be told
		}
	}, nil
}

// queueLogOutput gives an output its own queue, so that a blocked one delays neither Raft nor the other outputs.
func queueLogOutput(output io.WriteCloser, enc zapcore.Encoder, dropped *atomic.Uint64) *logqueue.Queue {
	report := func(err error) { fmt.Fprintf(os.Stderr, "%v write error: %v\n", time.Now(), err) } // as zap does
	return logqueue.New(logqueue.Config{
		Output: output, OnDrop: func() { dropped.Add(1) }, OnError: report,
		Notice: func(lines int) []byte {
			entry := zapcore.Entry{Level: zapcore.WarnLevel, Time: time.Now(), Message: "dropped log lines because the output was blocked or failed"}
			line, err := enc.EncodeEntry(entry, []zapcore.Field{zap.Int("dropped", lines)})
			if err != nil {
				report(err)
				return nil
			}
			return line.Bytes()
		},
	})
}

// LogMetric counts the lines that the logger of BuildLogger has lost.
func (c *Config) LogMetric() prometheus.Collector {
	dropped := cmp.Or(c.logDropped, new(atomic.Uint64))
	return prometheus.NewCounterFunc(
		prometheus.CounterOpts{Name: "braid_log_dropped_total", Help: "Log lines lost to a blocked or failing output."},
		func() float64 { return float64(dropped.Load()) })
}

func (c *Config) openLogOutputs() (outputs []io.WriteCloser, err error) {
	var files []string
	for _, out := range c.LogOutputs {
		switch out {
		case logDefault, logStderr, logStdout, logJournal:
			if len(c.LogOutputs) > 1 && (out == logDefault || out == logJournal) {
				return nil, fmt.Errorf("multi logoutput for %q is not supported yet", out)
			}
		default:
			files = append(files, out)
		}
		switch out {
		case logDefault, logStderr:
			outputs = append(outputs, sharedStream{os.Stderr})
		case logStdout:
			outputs = append(outputs, sharedStream{os.Stdout})
		case logJournal:
			if !journal.Enabled() {
				return nil, fmt.Errorf("--log-outputs=%s: there is no journal on this machine", out)
			}
			outputs = append(outputs, sharedStream{journalWriter{}})
		}
	}
	if c.EnableLogRotation && len(files) != 1 {
		return nil, errors.New("--log-outputs requires a single file path when --log-rotate-config-json is defined")
	}
	for _, name := range files {
		file, err := c.openLogOutput(name)
		if err != nil {
			for _, opened := range outputs {
				err = errors.Join(err, opened.Close())
			}
			return nil, fmt.Errorf("--log-outputs: %w", err)
		}
		outputs = append(outputs, file)
	}
	return outputs, nil
}

// openLogOutput opens a path or, as etcd does, a file URL.
func (c *Config) openLogOutput(name string) (io.WriteCloser, error) {
	if u, err := url.Parse(name); err == nil && u.Scheme == "file" {
		if u.Host != "" && u.Host != "localhost" {
			return nil, fmt.Errorf("%s: the host of a file URL must be empty or localhost", name)
		}
		name = u.Path
	}
	return c.openLogFile(name, logfile.Options{Rotate: c.EnableLogRotation, Rotation: c.LogRotationJSON})
}

// rotationNote names a mistyped key, which would leave the log without its bound. Opening the log refuses other mistakes.
func rotationNote(v string) string {
	strict := json.NewDecoder(strings.NewReader(v))
	strict.DisallowUnknownFields()
	if err := strict.Decode(&lumberjack.Logger{}); err != nil && json.Unmarshal([]byte(v), &lumberjack.Logger{}) == nil {
		return "ignoring a key of the log rotation config: " + err.Error()
	}
	return ""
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
