package config

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"braid/cmd/internal/base/config/logfile"
)

const (
	auditLinesMax = 1 << 15
	auditBytesMax = 8 << 20
	// auditIdleCheck is how soon an idle log catches up with a rotation, or notes a gap.
	auditIdleCheck = time.Second
)

// AuditLoss counts the audit records that were dropped. It is safe for concurrent use.
type AuditLoss struct {
	records atomic.Uint64
	last    atomic.Int64 // in Unix nanoseconds
}

func (l *AuditLoss) add() {
	l.last.Store(time.Now().UnixNano())
	l.records.Add(1)
}

// Dropped returns the count and, unless that is zero, the time of the last loss.
func (l *AuditLoss) Dropped() (records uint64, last time.Time) {
	return l.records.Load(), time.Unix(0, l.last.Load())
}

// OpenAuditLog returns nil without --audit-log. The function that it passes to onClose writes what is queued.
func (c *Config) OpenAuditLog(loss *AuditLoss, metrics prometheus.Registerer, onClose func(func(context.Context) error)) (*zap.Logger, error) {
	metrics.MustRegister(prometheus.NewCounterFunc(
		prometheus.CounterOpts{Name: "braid_audit_dropped_total", Help: "Audit records lost to a full buffer or a failed write."},
		func() float64 { return float64(loss.records.Load()) }))
	if c.AuditLog == "" {
		return nil, nil
	}
	file, err := c.openAuditOutput()
	if err != nil {
		return nil, fmt.Errorf("--audit-log: %w", err)
	}
	idle := time.NewTicker(auditIdleCheck)
	q := &auditQueue{lines: make(chan []byte, auditLinesMax), idle: idle.C, loss: loss}
	done := make(chan error, 1)
	go func() {
		defer idle.Stop()
		q.drain(file, c.Log())
		done <- file.Close()
	}()
	onClose(func(ctx context.Context) error {
		for end := q.lines; ; end = nil { // a stalled disk must block neither the send nor the wait
			select {
			case end <- nil:
			case err := <-done:
				return err
			case <-ctx.Done():
				return fmt.Errorf("failed to finish the audit log: %w", ctx.Err())
			}
		}
	})
	encoder := zapcore.NewJSONEncoder(zapcore.EncoderConfig{TimeKey: "time", MessageKey: "method", EncodeTime: zapcore.RFC3339NanoTimeEncoder})
	return zap.New(zapcore.NewCore(encoder, zapcore.AddSync(q), zap.InfoLevel)), nil
}

func (c *Config) openAuditOutput() (io.WriteCloser, error) {
	if stream := standardStream(c.AuditLog); stream != nil {
		return c.borrowStream(stream)
	}
	if !IsLogFile(c.AuditLog) {
		return nil, fmt.Errorf("%s is not supported; name a file, stdout or stderr", c.AuditLog)
	}
	info, err := os.Lstat(c.AuditLog)
	isSame := func(output string) bool {
		other, err := os.Stat(output)
		return output == c.AuditLog || err == nil && os.SameFile(info, other)
	}
	if err == nil && !info.Mode().IsRegular() || slices.ContainsFunc(c.LogOutputs, isSame) {
		return nil, fmt.Errorf("%s must be stdout, stderr or a regular file of its own, because it is rotated", c.AuditLog)
	}
	return c.openLogFile(c.AuditLog, logfile.Options{Rotate: true, Rotation: c.LogRotationJSON, Replay: true})
}

// borrowStream returns a writer whose Close leaves the stream open.
func (c *Config) borrowStream(stream *os.File) (io.WriteCloser, error) {
	isSame := func(output string) bool {
		return standardStream(output) == stream || output == logDefault && stream == os.Stderr
	}
	if slices.ContainsFunc(c.LogOutputs, isSame) {
		return sharedStream{stream}, nil // its lock keeps the lines of both logs whole
	}
	// On its own descriptor, a closed pipe fails the write instead of ending the process.
	fd, err := syscall.Dup(int(stream.Fd()))
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), stream.Name()), nil
}

type sharedStream struct{ io.Writer }

func (sharedStream) Close() error { return nil }

// auditQueue holds lines, so that no request waits for the file. It drops and counts those that do not fit.
type auditQueue struct {
	lines chan []byte // nil ends drain
	idle  <-chan time.Time
	bytes atomic.Int64
	loss  *AuditLoss
	gap   atomic.Int64 // the dropped lines that the file does not report yet

	// These belong to drain.
	failing bool
	torn    bool // a full disk has left part of a line, which must not spoil the next
}

func (q *auditQueue) Write(line []byte) (int, error) {
	if q.bytes.Add(int64(len(line))) <= auditBytesMax {
		select {
		case q.lines <- slices.Clone(line):
			return len(line), nil
		default:
		}
	}
	q.bytes.Add(-int64(len(line)))
	q.loss.add()
	q.gap.Add(1)
	return len(line), nil
}

func (q *auditQueue) drain(file io.Writer, log *zap.Logger) {
	for open := true; open; {
		var line []byte
		select {
		case line = <-q.lines:
			q.bytes.Add(-int64(len(line)))
			open = line != nil
		case <-q.idle:
		}
		err := q.deliver(file, line)
		if err != nil && !q.failing {
			log.Error("failed to write the audit log", zap.Error(err))
		}
		q.failing = err != nil
	}
	if gap := q.gap.Load(); gap > 0 {
		log.Error("the audit log lacks its last records", zap.Int64("dropped", gap))
	}
}

// deliver writes a record, which may be empty, after the notice of any gap before it.
func (q *auditQueue) deliver(file io.Writer, record []byte) error {
	text := record
	gap := q.gap.Swap(0)
	if gap > 0 {
		text = fmt.Appendf(nil, "{\"dropped\":%d}\n%s", gap, text)
	}
	if q.torn {
		text = append([]byte("\n"), text...)
	}
	n, err := file.Write(text)
	if n > 0 {
		q.torn = text[n-1] != '\n'
	}
	if err != nil && len(record) > 0 {
		q.loss.add()
		gap++
	}
	if err != nil {
		q.gap.Add(gap)
	}
	return err
}
