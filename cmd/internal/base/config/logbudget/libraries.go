package logbudget

import (
	"io"
	"log"
	"slices"
	"strings"
	"syscall"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// HungUp reports whether an error's text says only that the other side closed or reset the connection. That is how
// load balancers end their checks, so it deserves no warning.
func HungUp(text string) bool {
	return slices.ContainsFunc([]error{io.EOF, syscall.ECONNRESET, syscall.EPIPE}, func(err error) bool { return strings.HasSuffix(text, err.Error()) })
}

// Writer logs each line of a library under one message, so that they share a budget whatever their text.
func Writer(to *zap.Logger, level zapcore.Level, message string) io.Writer {
	return lineWriter{to.WithOptions(zap.WithCaller(false)), level, message}
}

// HTTPErrors is for http.Server.ErrorLog, whose default writes every failed handshake to stderr.
func HTTPErrors(to *zap.Logger) *log.Logger {
	return log.New(Writer(to, zapcore.WarnLevel, "HTTP server error"), "", 0)
}

type lineWriter struct {
	log     *zap.Logger
	level   zapcore.Level
	message string
}

func (w lineWriter) Write(line []byte) (int, error) {
	text, level := strings.TrimSpace(string(line)), w.level
	if HungUp(text) {
		level = zapcore.DebugLevel
	}
	w.log.Log(level, w.message, zap.String("error", text))
	return len(line), nil
}
