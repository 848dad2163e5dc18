package install

import "os"

// Func is a source that fills the directory itself. It has no pins, so the installation's name must change whenever
// its contents do.
type Func func(dir string) error

func (Func) pins() string { return "" }

func (f Func) install(dir string) error {
	err := os.MkdirAll(dir, 0o755)
	if err != nil {
		return err
	}
	return f(dir)
}
