package config

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

const (
	auditLinesMax = 1 << 15
	auditBytesMax = 8 << 20
)

// OpenAuditLog returns nil without --audit-log. The function that it passes to onClose writes what is queued.
func (c *Config) OpenAuditLog(metrics prometheus.Registerer, onClose func(func(context.Context) error)) (*zap.Logger, error) {
	if c.AuditLog == "" {
		return nil, nil
	}
	info, err := os.Lstat(c.AuditLog)
	if err == nil && !info.Mode().IsRegular() || slices.Contains(c.LogOutputs, c.AuditLog) {
		return nil, fmt.Errorf("--audit-log: %s must be a regular file of its own, because it is rotated", c.AuditLog)
	}
	file, err := openRotatingLog("--audit-log", c.AuditLog, c.LogRotationJSON)
	if err != nil {
		return nil, err
	}
	q := &auditQueue{lines: make(chan []byte, auditLinesMax), dropped: promauto.With(metrics).NewCounter(prometheus.CounterOpts{
		Name: "braid_audit_dropped_total", Help: "Audit records lost to a full buffer or a failed write."})}
	done := make(chan error, 1)
	go func() {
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

// auditQueue holds lines, so that no request waits for the file. It drops and counts those that do not fit.
type auditQueue struct {
	lines   chan []byte // nil ends drain
	bytes   atomic.Int64
	dropped prometheus.Counter
	gap     atomic.Int64 // the dropped lines that the file does not report yet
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
	q.dropped.Inc()
	q.gap.Add(1)
	return len(line), nil
}

func (q *auditQueue) drain(file io.Writer, log *zap.Logger) {
	failing := false
	torn := false // a full disk has left part of a line, which must not spoil the next
	for line := <-q.lines; line != nil; line = <-q.lines {
		q.bytes.Add(-int64(len(line)))
		gap := q.gap.Swap(0)
		if gap > 0 {
			line = fmt.Appendf(nil, "{\"dropped\":%d}\n%s", gap, line)
		}
		if torn {
			line = append([]byte("\n"), line...)
		}
		n, err := file.Write(line)
		if n > 0 {
			torn = line[n-1] != '\n'
		}
		if err != nil {
			q.dropped.Inc()
			q.gap.Add(gap + 1)
		}
		if err != nil && !failing {
			log.Error("failed to write the audit log", zap.Error(err))
		}
		failing = err != nil
	}
	if gap := q.gap.Load(); gap > 0 {
		log.Error("the audit log lacks its last records", zap.Int64("dropped", gap))
	}
}
