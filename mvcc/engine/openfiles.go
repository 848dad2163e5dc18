package engine

// OpenFilesMax returns how many files an engine keeps open at most, or 0 if the process's limit is unknown.
func OpenFilesMax() int { return openFilesMax() }
