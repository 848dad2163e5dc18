// Package lognames adds members' names to a log, so that the components below the member table need to know only ids.
package lognames

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"braid/internal/raftid"
)

// Names knows no name until Use is called. It is safe for concurrent use.
type Names struct {
	lookup atomic.Pointer[func(raftid.StoreID) string]
}

// Use sets the source of names, which returns "" for an unknown one. It must take no lock, since any code may log.
func (n *Names) Use(lookup func(raftid.StoreID) string) { n.lookup.Store(&lookup) }

// Wrap returns a logger that follows each field that holds a raftid.StoreID with the member's name: "store" with
// "store-name", and "member-id" with "member-name".
func (n *Names) Wrap(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(inner zapcore.Core) zapcore.Core { return core{inner, n} }))
}

func (n *Names) add(fields []zapcore.Field) []zapcore.Field {
	lookup := n.lookup.Load()
	if lookup == nil {
		return fields
	}
	for i, f := range slices.Backward(fields) {
		id, isStore := f.Interface.(raftid.StoreID)
		if !isStore {
			continue
		}
		if name := (*lookup)(id); name != "" { // clipped, so that the caller's fields stay as they are
			fields = slices.Insert(slices.Clip(fields), i+1, zap.String(strings.TrimSuffix(f.Key, "-id")+"-name", name))
		}
	}
	return fields
}

type core struct {
	zapcore.Core
	names *Names
}

func (c core) With(fields []zapcore.Field) zapcore.Core {
	return core{c.Core.With(c.names.add(fields)), c.names}
}

// Check lets the inner core refuse a line before its fields are built, as it does with repeated warnings.
func (c core) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	inner := c.Core.Check(entry, nil)
	if inner == nil {
		return checked
	}
	return checked.AddCore(entry, acceptedLine{c, inner})
}

// acceptedLine writes the one line that the inner core has accepted.
type acceptedLine struct {
	core
	inner *zapcore.CheckedEntry
}

func (l acceptedLine) Write(entry zapcore.Entry, fields []zapcore.Field) error {
	l.inner.Entry, l.inner.ErrorOutput = entry, os.Stderr // the entry has gained its caller since Check
	l.inner.Write(l.names.add(fields)...)
	return nil
}
