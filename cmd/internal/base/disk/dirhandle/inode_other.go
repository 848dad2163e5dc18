//go:build !linux

package dirhandle

// Inode returns the number of the file that has a path.
func (d *Dir) Inode(path string) (uint64, error) { return d.statInode(path) }
