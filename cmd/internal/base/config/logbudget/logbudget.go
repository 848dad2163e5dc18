// Package logbudget keeps repeated warnings and errors from filling a log, whoever causes them. Each message has a
// budget: a burst of lines, and then one for each interval. The lines beyond it are counted, and the count is logged.
//
// Distinct events must not be lost. So info lines, which record what the cluster did, have no budget, and a warning
// has one for each subject, such as a region or a member. A failure that a remote party can cause at will must thus
// be logged as a warning or an error, with a constant message.
package logbudget

import (
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

const (
	// burst is enough lines to show whether the occurrences have one cause.
	burst = 5
	// interval holds an endless flood to a few megabytes a day.
	interval = 10 * time.Second
)

// Limit returns a logger that applies the budgets. flush logs the counts that are still due, before the log is closed.
func Limit(log *zap.Logger) (limited *zap.Logger, flush func()) {
	l := &ledger{root: log.Core(), budgets: map[kind]*budget{}}
	return log.WithOptions(zap.WrapCore(func(inner zapcore.Core) zapcore.Core { return &core{Core: inner, ledger: l} })), l.flush
}

type core struct {
	zapcore.Core
	ledger  *ledger
	context []zapcore.Field // given to With
}

func (c *core) With(fields []zapcore.Field) zapcore.Core {
	return &core{Core: c.Core.With(fields), ledger: c.ledger, context: slices.Concat(c.context, fields)}
}

func (c *core) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if entry.Level != zapcore.WarnLevel && entry.Level != zapcore.ErrorLevel {
		return c.Core.Check(entry, checked)
	}
	if !c.Enabled(entry.Level) || c.ledger.omitEarly(kind{level: entry.Level, message: entry.Message}) {
		return checked
	}
	return checked.AddCore(entry, c)
}

func (c *core) Write(entry zapcore.Entry, fields []zapcore.Field) error {
	omitted, allowed := c.ledger.take(kind{entry.Level, entry.Message, subjectOf(slices.Concat(c.context, fields))})
	if !allowed {
		return nil
	}
	fields = shorten(fields)
	if omitted > 0 {
		fields = append(fields, omittedField(omitted))
	}
	write(c.Core, entry, fields)
	return nil
}

func omittedField(lines int64) zapcore.Field { return zap.Int64("similar-lines-omitted", lines) }

// write goes through Check, by which a core with several outputs chooses among them.
func write(to zapcore.Core, entry zapcore.Entry, fields []zapcore.Field) {
	if checked := to.Check(entry, nil); checked != nil {
		checked.ErrorOutput = os.Stderr
		checked.Write(fields...)
	}
}

// kind is the lines that share a budget.
type kind struct {
	level            zapcore.Level
	message, subject string
}

// budget exists from a kind's first line until it is full again, and has a running timer for that long.
type budget struct {
	lines   int   // that may be written now
	omitted int64 // since the last line or report
}

// ledger is the budgets of one log. It is safe for concurrent use.
type ledger struct {
	root zapcore.Core

	mu      sync.Mutex
	budgets map[kind]*budget
}

// omitEarly counts a line whose budget is used up, before its fields are built. Under overload every request is slow,
// and describing each would take the CPU that is lacking.
func (l *ledger) omitEarly(k kind) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.budgets[k]
	if b == nil || b.lines > 0 {
		return false
	}
	b.omitted++
	return true
}

// take reports whether a line may be written, and how many were omitted before it.
func (l *ledger) take(k kind) (omitted int64, allowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.budgets[k]
	if b == nil {
		b = &budget{lines: burst}
		l.budgets[k] = b
		time.AfterFunc(interval, func() { l.refill(k, b) })
	}
	if b.lines == 0 {
		b.omitted++
		return 0, false
	}
	b.lines--
	omitted, b.omitted = b.omitted, 0
	return omitted, true
}

// refill allows one more line. It reports the omitted ones if no line has come for an interval to carry their count.
func (l *ledger) refill(k kind, b *budget) {
	var omitted int64
	l.mu.Lock()
	if b.lines > 0 {
		omitted, b.omitted = b.omitted, 0
	}
	b.lines++
	if b.lines == burst {
		delete(l.budgets, k)
	} else {
		time.AfterFunc(interval, func() { l.refill(k, b) })
	}
	l.mu.Unlock()
	l.report(k, omitted)
}

func (l *ledger) flush() {
	due := map[kind]int64{}
	l.mu.Lock()
	for k, b := range l.budgets {
		due[k], b.omitted = b.omitted, 0
	}
	l.mu.Unlock()
	for k, omitted := range due {
		l.report(k, omitted)
	}
}

// report has a message of its own, because programs expect a message's usual fields.
func (l *ledger) report(k kind, omitted int64) {
	if omitted == 0 {
		return
	}
	fields := []zapcore.Field{zap.String("omitted-message", k.message), omittedField(omitted)}
	if k.subject != "" {
		fields = append(fields, zap.String("subject", k.subject))
	}
	write(l.root, zapcore.Entry{Level: k.level, Time: time.Now(), Message: "omitted repeated log lines"}, fields)
}
