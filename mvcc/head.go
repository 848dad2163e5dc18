package mvcc

// HeadReader is a Reader that can read a version's metadata without its value. MemStore and the engine can.
type HeadReader interface {
	Head(key []byte, at Revision) (Version, bool, error)
}

// Head is r.Get for callers that need no value. In the result, Value is nil and Key is key itself.
func Head(r Reader, key []byte, at Revision) (Version, bool, error) {
	if h, ok := r.(HeadReader); ok {
		return h.Head(key, at)
	}
	v, found, err := r.Get(key, at)
	if found {
		v.Key, v.Value = key, nil
	}
	return v, found, err
}
