package logbudget

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
)

func observe() (log *zap.Logger, logs *observer.ObservedLogs, flush func()) {
	core, logs := observer.New(zap.InfoLevel)
	log, flush = Limit(zap.New(core))
	return log, logs, flush
}

// count returns the lines with a message, and the omitted ones that the log has counted.
func count(logs *observer.ObservedLogs, message string) (lines int, omitted int64) {
	for _, line := range logs.All() {
		fields := line.ContextMap()
		if line.Message == message {
			lines++
		} else if fields["omitted-message"] != message {
			continue
		}
		n, _ := fields["similar-lines-omitted"].(int64)
		omitted += n
	}
	return lines, omitted
}

func TestAFloodIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, logs, _ := observe()
		const sent, intervals = 6000, 6
		for i := range sent {
			log.With(zap.String("remote", fmt.Sprint(i))).Warn("refused", zap.Int("region", i))
			time.Sleep(intervals * interval / sent)
		}
		if logs.Len() != burst+intervals-1 {
			t.Errorf("%d lines during the flood", logs.Len())
		}
		time.Sleep(2 * interval)
		if lines, omitted := count(logs, "refused"); int64(lines)+omitted != sent {
			t.Errorf("%d lines and %d omitted ones after the flood", lines, omitted)
		}
		time.Sleep(burst * interval)
		if left := log.Core().(*core).ledger; left.omitEarly(kind{level: zap.WarnLevel, message: "refused"}) || len(left.budgets) > 0 {
			t.Error("a budget outlives its use")
		}
	})
}

func TestOmittedLinesAreNotBuilt(t *testing.T) {
	log, logs, flush := observe()
	for range burst {
		log.Error("failed")
	}
	if log.Check(zap.ErrorLevel, "failed") != nil {
		t.Error("a line beyond the budget was accepted")
	}
	flush()
	flush()
	if lines, omitted := count(logs, "failed"); lines != burst || omitted != 1 {
		t.Errorf("%d lines and %d omitted ones", lines, omitted)
	}
}

func TestDistinctEventsAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, logs, flush := observe()
		const events = 1000
		for i := range events {
			log.Info("leader changed", zap.Int("region", 1))
			log.Warn("recovered", zap.Int("region", i))
			log.With(zap.Stringer("store", time.Duration(i))).Error("down")
			log.Warn("stuck", zap.Int("region", 1))
		}
		flush()
		for message, want := range map[string]int{"leader changed": events, "recovered": events, "down": events, "stuck": burst} {
			if lines, omitted := count(logs, message); lines != want || omitted != int64(events-want) {
				t.Errorf("%q: %d lines and %d omitted ones", message, lines, omitted)
			}
		}
		if logs.FilterField(zap.String("subject", "region=1")).Len() != 1 {
			t.Error("the count does not name its region")
		}
	})
}

func TestLongTextsAreCut(t *testing.T) {
	log, logs, _ := observe()
	long := strings.Repeat("x", 1<<20)
	log.Warn("refused", zap.String("user", long), zap.Error(errors.New(long)), zap.Stringer("request", new(strings.Builder)))
	fields, want := logs.All()[0].ContextMap(), long[:textBytesMax]+"... (1048576 bytes)"
	if fields["user"] != want || fields["error"] != want || fields["request"] != "" {
		t.Errorf("logged %.100v", fields)
	}
}

// A program that embeds a node may send each level to another output.
func TestOutputsKeepTheirLevels(t *testing.T) {
	all, allLogs := observer.New(zap.InfoLevel)
	severe, severeLogs := observer.New(zap.ErrorLevel)
	log, _ := Limit(zap.New(zapcore.NewTee(all, severe)))
	log.Warn("refused")
	if allLogs.Len() != 1 || severeLogs.Len() != 0 {
		t.Errorf("the outputs have %d and %d lines", allLogs.Len(), severeLogs.Len())
	}
}
