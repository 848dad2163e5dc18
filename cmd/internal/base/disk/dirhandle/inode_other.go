//go:build !linux

package dirhandle

func (d *Dir) identify(path string) (fileID, error) { return d.statID(path) }
