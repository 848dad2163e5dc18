package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/spf13/pflag"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/tools/cli"
)

func generateKey(out io.Writer, format, file string) error {
	recipient, err := objstore.GenerateKey(file)
	if err != nil {
		return fmt.Errorf("failed to write the identity file: %w", err)
	}
	if format == "json" {
		// Without indentation, it is one word in a shell or in the service's BACKUP_FLAGS.
		return json.NewEncoder(out).Encode(map[string]string{"publicKey": recipient})
	}
	_, err = fmt.Fprintln(out, recipient)
	return err
}

// printedKey matches the JSON of generateKey. systemd removes the quotes when it splits a variable into arguments.
var printedKey = regexp.MustCompile(`^\s*\{\s*"?publicKey"?\s*:\s*"?(\w+)"?\s*\}\s*$`)

// recipientsFlag is --encrypt-to: a list of public keys that also takes the JSON of generateKey.
type recipientsFlag struct{ pflag.Value }

var _ cli.Accumulator = recipientsFlag{}

func (recipientsFlag) Accumulates() {}

func (r recipientsFlag) Set(value string) error {
	if value == "" { // an unset shell variable must not turn encryption off, or leave out a key
		return errors.New("--encrypt-to is empty")
	}
	return r.Value.Set(printedKey.ReplaceAllString(value, "$1"))
}
