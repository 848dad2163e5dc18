package mvcc

import "time"

// Lookup is the result for one of several keys.
type Lookup struct {
	// Version is what Get returns, or nil if the key has none. It is valid only during the call that receives it.
	Version *Version
	// DiskTime is how long the lookup has waited for reads of files.
	DiskTime time.Duration
}

// EachReader is a Reader that reads several keys more cheaply than one by one. The engine is one.
type EachReader interface {
	GetEach(keys [][]byte, at Revision, values bool, fn func(Lookup) bool) error
}

// GetEach calls fn for each key in turn, until it returns false. The keys should be sorted. Without values, the
// versions are as from Head.
func GetEach(r Reader, keys [][]byte, at Revision, values bool, fn func(Lookup) bool) error {
	if each, ok := r.(EachReader); ok {
		return each.GetEach(keys, at, values, fn)
	}
	get := Head
	if values {
		get = Reader.Get
	}
	for _, key := range keys {
		v, found, err := get(r, key, at)
		if err != nil {
			return err
		}
		var l Lookup
		if found {
			l.Version = &v
		}
		if !fn(l) {
			break
		}
	}
	return nil
}
