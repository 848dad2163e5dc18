package mvcc

import "errors"

// ErrCorrupt marks a read that failed because stored data is damaged. Another replica may have an intact copy.
var ErrCorrupt = errors.New("stored data is corrupt")
