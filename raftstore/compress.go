package raftstore

import (
	"context"
	"io"

	"github.com/klauspost/compress/s2"
)

// Snapshots travel compressed, so their rate limit and progress count about the same bytes as a region's size on disk.

const (
	// compressedTag precedes the header of a snapshot whose data is an S2 stream.
	compressedTag      = 0x80
	compressBlockBytes = 256 << 10
)

type compressedSource struct{ SnapshotSource }

func (s compressedSource) WriteTo(ctx context.Context, w io.Writer) error {
	compressor := s2.NewWriter(w, s2.WriterConcurrency(1), s2.WriterBlockSize(compressBlockBytes))
	if err := s.SnapshotSource.WriteTo(ctx, compressor); err != nil {
		return err
	}
	return compressor.Close()
}

func decompress(r io.Reader) io.Reader {
	return s2.NewReader(r, s2.ReaderMaxBlockSize(compressBlockBytes))
}
