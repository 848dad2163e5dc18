package install

import (
	"errors"
	"os"
	"path/filepath"
)

// NPM is the content of a package.json and its lock file. The packages go to node_modules.
type NPM struct{ Package, Lock []byte }

func (n NPM) pins() string { return string(n.Package) + string(n.Lock) }

func (n NPM) install(dir string) error {
	err := errors.Join(
		os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "package.json"), n.Package, 0o644),
		os.WriteFile(filepath.Join(dir, "package-lock.json"), n.Lock, 0o644))
	if err != nil {
		return err
	}
	return run(dir, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
}
