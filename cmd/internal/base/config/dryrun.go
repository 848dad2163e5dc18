package config

import (
	"errors"
	"fmt"
	"io"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config/logfile"
)

// DryRun does what BuildLogger, Prepare and OpenAuditLog would, but creates no certificate and opens no file for
// writing. The configuration can then be checked, but not run.
func (c *Config) DryRun(lg *zap.Logger) error {
	c.dryRun = true
	_, logErr := c.openLogOutputs()
	return errors.Join(logErr, c.Prepare(lg), c.checkAuditOutput())
}

func (c *Config) checkAuditOutput() error {
	if c.AuditLog == "" {
		return nil
	}
	output, err := c.openAuditOutput()
	if err != nil {
		return fmt.Errorf("--audit-log: %w", err)
	}
	return output.Close()
}

func (c *Config) openLogFile(path string, o logfile.Options) (io.WriteCloser, error) {
	if c.dryRun {
		return unopened{io.Discard}, logfile.Check(path, o)
	}
	return logfile.Open(path, o)
}

type unopened struct{ io.Writer }

func (unopened) Close() error { return nil }
