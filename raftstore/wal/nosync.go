package wal

// NoSync returns fs without syncs: a crash of the machine may lose acknowledged writes.
// A nil fs is the operating system's.
func NoSync(fs FS) FS {
	if fs == nil {
		fs = CachedOS
	}
	return noSyncFS{fs}
}

type noSyncFS struct{ FS }

func (f noSyncFS) Create(name string) (File, error) {
	file, err := f.FS.Create(name)
	return noSyncFile{file}, err
}

func (f noSyncFS) Open(name string) (File, error) {
	file, err := f.FS.Open(name)
	return noSyncFile{file}, err
}

func (noSyncFS) SyncDir(string) error { return nil }

type noSyncFile struct{ File }

func (noSyncFile) Sync() error { return nil }
