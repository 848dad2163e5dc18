package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
)

// CheckOutputs finds flags that name an unwritable file, or the same one, before a long measurement.
func CheckOutputs(cmd *cobra.Command, flags ...string) error {
	for _, flag := range flags {
		if path := cmd.Flag(flag).Value.String(); path != "" {
			if err := CheckWritable(path); err != nil {
				return fmt.Errorf("--%s: %w", flag, err)
			}
		}
	}
	return CheckDistinct(cmd, flags...)
}

// CheckDistinct finds flags that name the same file.
func CheckDistinct(cmd *cobra.Command, flags ...string) error {
	seen := map[string]string{}
	for _, flag := range flags {
		path := cmd.Flag(flag).Value.String()
		if path == "" {
			continue
		}
		abs, err := filepath.Abs(path)
		if err != nil {
			return fmt.Errorf("--%s: %w", flag, err)
		}
		if other, ok := seen[abs]; ok {
			return &config.UsageError{Msg: fmt.Sprintf("--%s and --%s name the same file", other, flag)}
		}
		seen[abs] = flag
	}
	return nil
}

// CheckWritable leaves an existing file unchanged, and no new one behind.
func CheckWritable(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), os.Remove(path))
	}
	if !info.Mode().IsRegular() && !info.IsDir() {
		return nil // opening a pipe could block, or end its reader
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return f.Close()
}
