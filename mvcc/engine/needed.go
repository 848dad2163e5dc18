package engine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const manifestPrefix = "MANIFEST-"

// NeededFiles is a file system that knows the files without which the engine could not be opened again. A name is
// forgotten before the engine removes it, and noted after the engine has made it, so a noted name that is missing was
// deleted by someone else.
type NeededFiles struct {
	vfs.FS
	dir string

	mu       sync.Mutex
	names    map[string]bool
	manifest string // the newest; Pebble keeps an older one that it does not need
}

func trackNeeded(fs vfs.FS, dir string) (*NeededFiles, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("engine: %w", err)
	}
	n := &NeededFiles{FS: fs, dir: dir, names: map[string]bool{}}
	for _, name := range names {
		// Pebble begins a new manifest whenever it opens.
		if !strings.HasPrefix(name, manifestPrefix) {
			n.note(fs.PathJoin(dir, name))
		}
	}
	return n, nil
}

// nameOf returns the name of a path in the engine's own folder, or "" for one in a folder of imports.
func (n *NeededFiles) nameOf(path string) string {
	name := n.PathBase(path)
	if n.PathJoin(n.dir, name) != path {
		return ""
	}
	return name
}

func (n *NeededFiles) note(path string) {
	name := n.nameOf(path)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case strings.HasPrefix(name, manifestPrefix):
		delete(n.names, n.manifest)
		n.manifest, n.names[name] = name, true
	case holdsBlocks(name), strings.HasPrefix(name, "marker."), name == formatFile:
		n.names[name] = true
	}
}

func (n *NeededFiles) forget(path string) {
	name := n.nameOf(path)
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.names, name)
}

// Create implements vfs.FS.
func (n *NeededFiles) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	n.forget(path)
	f, err := n.FS.Create(path, category)
	if err == nil {
		n.note(path)
	}
	return f, err
}

// Link implements vfs.FS.
func (n *NeededFiles) Link(from, to string) error {
	err := n.FS.Link(from, to)
	if err == nil {
		n.note(to)
	}
	return err
}

// Rename implements vfs.FS.
func (n *NeededFiles) Rename(from, to string) error {
	n.forget(from)
	err := n.FS.Rename(from, to)
	if err == nil {
		n.note(to)
	}
	return err
}

// Remove implements vfs.FS.
func (n *NeededFiles) Remove(path string) error {
	n.forget(path)
	return n.FS.Remove(path)
}

// Unwrap implements vfs.FS.
func (n *NeededFiles) Unwrap() vfs.FS { return n.FS }

func (n *NeededFiles) needs(name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.names[name]
}

// FindMissing returns the path of a file that the engine needs and that someone has deleted, or "". An error proves
// nothing. It waits for the disk.
func (n *NeededFiles) FindMissing() (string, error) {
	n.mu.Lock()
	unlisted := maps.Clone(n.names)
	n.mu.Unlock()
	listed, err := n.List(n.dir)
	if err != nil && !isNotExist(err) {
		return "", err
	}
	for _, name := range listed {
		delete(unlisted, name)
	}
	// A listing may leave out a file while others come and go.
	for _, name := range slices.Sorted(maps.Keys(unlisted)) {
		path := n.PathJoin(n.dir, name)
		switch _, err := n.Stat(path); {
		case isNotExist(err) && n.needs(name):
			return path, nil
		case err != nil && !isNotExist(err):
			return "", err
		}
	}
	return "", nil
}
