package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
)

// PrintError writes the error that ends a command line, without secrets: as one line of JSON if the format is json,
// and otherwise as text. details are lines that belong to it, such as the end of a node's log.
func PrintError(w io.Writer, format string, err error, args, details []string) {
	message := config.RedactError(err, args)
	if format != "json" {
		fmt.Fprintf(w, "braid: %s\n", message)
		for _, line := range details {
			fmt.Fprintln(w, line)
		}
		return
	}
	type report struct {
		Code    failure.Code `json:"code"`
		Message string       `json:"message"`
		Details []string     `json:"details,omitempty"`
	}
	code := failure.CodeOf(err)
	if _, usage := errors.AsType[*config.UsageError](err); usage {
		code = failure.Invalid
	}
	_ = json.NewEncoder(w).Encode(map[string]report{"error": {code, message, details}}) // there is nowhere else to report it
}

// requestedFormat finds the output format in a command line that could not be parsed.
func requestedFormat(args []string) (format string) {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.ParseErrorsAllowlist.UnknownFlags = true
	OutputFlag(fs, &format)
	_ = fs.Parse(args) // the caller has the error
	return format
}
