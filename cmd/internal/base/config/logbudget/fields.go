package logbudget

import (
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// textBytesMax bounds a field that may hold a remote party's text, such as a user name. No error of ours is as long.
const textBytesMax = 4 << 10

// subjectOf names the parts of the cluster that a line is about. A line about a remote party has no subject, because
// that party chooses what its requests touch.
func subjectOf(fields []zapcore.Field) string {
	var parts []string
	for _, f := range fields {
		switch f.Key {
		case "remote", "remote-addr":
			return ""
		case "region", "group", "range", "store", "member-id", "alarm", "component", "limit":
			values := zapcore.NewMapObjectEncoder()
			f.AddTo(values)
			parts = append(parts, fmt.Sprintf("%s=%v", f.Key, values.Fields[f.Key]))
		}
	}
	return strings.Join(parts, " ")
}

// shorten returns a copy of the fields, with long texts cut.
func shorten(fields []zapcore.Field) []zapcore.Field {
	fields = slices.Clone(fields)
	for i, f := range fields {
		text := f.String
		if f.Type == zapcore.ErrorType || f.Type == zapcore.StringerType {
			text = fmt.Sprint(f.Interface)
		}
		if len(text) > textBytesMax {
			fields[i] = zap.String(f.Key, fmt.Sprintf("%s... (%d bytes)", text[:textBytesMax], len(text)))
		}
	}
	return fields
}
