// Package configcheck reports what a node's start would refuse or warn of.
package configcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/node"
)

// Report has no secrets.
type Report struct {
	// OK says that nothing was found that would stop a start.
	OK       bool      `json:"ok"`
	Refusals []Problem `json:"refusals"`
	Warnings []Problem `json:"warnings"`
}

// Problem is an error or a log line of a start.
type Problem struct {
	Message string            `json:"message"`
	Fields  map[string]string `json:"fields,omitempty"`
}

// ErrHelp says that the command line asks for help.
var ErrHelp = errors.New("help requested")

// Run checks a node's command line and environment. Its error is ErrHelp or a *config.UsageError.
func Run(ctx context.Context, args, environ []string) (*Report, error) {
	core, lines := observer.New(zapcore.WarnLevel)
	p, err := config.Parse(args, environ)
	if _, usage := errors.AsType[*config.UsageError](err); usage {
		return nil, err
	}
	switch {
	case err != nil:
	case p.Help:
		return nil, ErrHelp
	case p.Version:
		return nil, &config.UsageError{Msg: "--version starts no node, so there is nothing to check"}
	default:
		log := zap.New(core)
		for _, n := range p.Notices {
			log.Log(n.Level, n.Text, n.Fields...)
		}
		err = node.Check(ctx, p.Config, log)
	}
	r := &Report{OK: err == nil, Refusals: []Problem{}, Warnings: []Problem{}}
	for _, refusal := range split(err) {
		r.Refusals = append(r.Refusals, Problem{Message: config.RedactError(refusal, args)})
	}
	for _, line := range lines.All() {
		warning := Problem{Message: config.Redact(line.Message), Fields: map[string]string{}}
		for key, value := range line.ContextMap() {
			warning.Fields[key] = config.Redact(fmt.Sprint(value))
		}
		r.Warnings = append(r.Warnings, warning)
	}
	return r, nil
}

// split undoes errors.Join. It keeps an error whole that adds words of its own to those that it wraps.
func split(err error) (parts []error) {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || errors.Join(joined.Unwrap()...).Error() != err.Error() {
		return []error{err}
	}
	for _, part := range joined.Unwrap() {
		parts = append(parts, split(part)...)
	}
	return parts
}

// Text has a line for each problem, and a verdict.
func (r *Report) Text() string {
	var b strings.Builder
	for _, p := range r.Refusals {
		fmt.Fprintf(&b, "error: %s\n", p)
	}
	for _, p := range r.Warnings {
		fmt.Fprintf(&b, "warning: %s\n", p)
	}
	verdict := "a start would accept this configuration"
	if !r.OK {
		verdict = "a start would refuse this configuration"
	} else if len(r.Warnings) > 0 {
		verdict += ", with " + doctor.Count(len(r.Warnings), "warning")
	}
	return b.String() + verdict + "\n"
}

func (p Problem) String() string {
	text := p.Message
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		text = strconv.Quote(text)
	}
	for _, key := range slices.Sorted(maps.Keys(p.Fields)) {
		text += fmt.Sprintf(" %s=%q", key, p.Fields[key])
	}
	return text
}
