package wal

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ CacheDropper = osFile{}
	_ CacheDropper = (*directFile)(nil)
)
