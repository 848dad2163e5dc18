package engine

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

const (
	blobSuffix = ".blob"
	// blobRewrite is the category under which Pebble creates the output of a blob file rewrite.
	blobRewrite vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

// blobGuard finds damaged blob files before Pebble does. Pebble v2.1 panics in DB.reportCorruption if a blob file is
// missing, has a bad footer, or fails a checksum while it is rewritten. The guard's errors do not wrap Pebble's, so
// Pebble passes them on.
type blobGuard struct {
	vfs.FS
	onCorrupt func(error) // for rewrites, which Pebble would only retry

	mu     sync.Mutex
	inputs []string // of rewrites that have begun, until verified
}

// Unwrap implements vfs.FS.
func (g *blobGuard) Unwrap() vfs.FS { return g.FS }

// Open implements vfs.FS.
func (g *blobGuard) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, blobSuffix) {
		if err := readBlobFile(g.FS, name, func(*blob.FileReader) error { return nil }); err != nil {
			return nil, err
		}
	}
	return g.FS.Open(name, opts...)
}

// beginRewrite is called under Pebble's mutex, so the verification waits until the rewrite creates its output.
func (g *blobGuard) beginRewrite(input string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inputs = append(g.inputs, input)
}

// Create implements vfs.FS.
func (g *blobGuard) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == blobRewrite {
		g.mu.Lock()
		inputs := g.inputs // Pebble runs one rewrite at a time
		g.inputs = nil
		g.mu.Unlock()
		for _, input := range inputs {
			if err := readBlobFile(g.FS, input, verifyBlobBlocks); err != nil {
				if isCorrupt(err) {
					g.onCorrupt(err)
				}
				return nil, err
			}
		}
	}
	return g.FS.Create(name, category)
}

// readBlobFile checks a blob file's footer and calls read.
func readBlobFile(fs vfs.FS, path string, read func(*blob.FileReader) error) (err error) {
	defer func() {
		if isNotExist(err) || errors.Is(markCorrupt(err), mvcc.ErrCorrupt) {
			err = fmt.Errorf("%w: %s: %v", mvcc.ErrCorrupt, path, err)
		}
	}()
	f, err := fs.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := blob.NewFileReader(context.Background(), readable, blob.FileReaderOptions{})
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(read(r), r.Close())
}

// verifyBlobBlocks reads every block. Pebble does not export its index decoder; the pinned format fixes the layout.
func verifyBlobBlocks(r *blob.FileReader) error {
	const headerBytes, offsetsColumn = 4, 1
	ctx := context.Background()
	index, err := r.ReadIndexBlock(ctx, block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	var d colblk.BlockDecoder
	d.Init(index.BlockData(), headerBytes)
	offsets := colblk.DecodeColumn(&d, offsetsColumn, d.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	for i := range d.Rows() {
		start, end := offsets.At(i), offsets.At(i+1)
		values, err := r.ReadValueBlock(ctx, block.NoReadEnv, nil, block.Handle{Offset: start, Length: end - start - block.TrailerLen})
		if err != nil {
			return err
		}
		values.Release()
	}
	return nil
}
