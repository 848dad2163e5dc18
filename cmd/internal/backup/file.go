package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/objstore"
)

// A record file is a Zstandard stream of Protocol Buffers messages, each preceded by its length as a varint.

// windowBytes bounds the decompressor's memory.
const windowBytes = 1 << 20

var errChecksum = errors.New("checksum mismatch")

// digest measures the bytes of a file.
type digest struct {
	sum   hash.Hash
	bytes int64
}

func (d *digest) Write(p []byte) (int, error) {
	d.bytes += int64(len(p))
	return d.sum.Write(p)
}

func (d *digest) file(records int64) File {
	return File{Records: records, Bytes: d.bytes, SHA256: fmt.Sprintf("%x", d.sum.Sum(nil))}
}

type fileWriter struct {
	file    objstore.Writer
	zstd    *zstd.Encoder
	digest  digest
	records int64
	raw     int64 // bytes before compression
	buf     []byte
}

func newFileWriter(f objstore.Writer) (w *fileWriter, err error) {
	w = &fileWriter{file: f, digest: digest{sum: sha256.New()}}
	w.zstd, err = zstd.NewWriter(io.MultiWriter(f, &w.digest), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowBytes), zstd.WithEncoderCRC(false))
	if err != nil {
		return nil, errors.Join(err, f.Abort())
	}
	return w, nil
}

func (w *fileWriter) add(m proto.Message) (err error) {
	w.buf = binary.AppendUvarint(w.buf[:0], uint64(proto.Size(m)))
	if w.buf, err = (proto.MarshalOptions{}).MarshalAppend(w.buf, m); err != nil {
		return err
	}
	w.records++
	w.raw += int64(len(w.buf))
	_, err = w.zstd.Write(w.buf)
	return err
}

// finish commits the file, or else discards it.
func (w *fileWriter) finish() (File, error) {
	if err := w.zstd.Close(); err != nil {
		return File{}, errors.Join(err, w.file.Abort())
	}
	return w.digest.file(w.records), w.file.Commit()
}

// readRecords decodes each record into m and calls visit. It verifies the checksum last, so after an error the
// caller must discard what it has received.
func readRecords(ctx context.Context, file io.Reader, want File, m proto.Message, visit func() error) error {
	d := digest{sum: sha256.New()}
	source := &sourceReader{Reader: file}
	z, err := zstd.NewReader(io.TeeReader(source, &d), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes))
	if err != nil {
		return err
	}
	defer z.Close()
	r := bufio.NewReader(z)
	var buf bytes.Buffer
	for i := range want.Records {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := readRecord(r, &buf, m); err != nil {
			return cmp.Or(source.failure, fmt.Errorf("record %d is damaged or missing: %w", i, err))
		}
		if err := visit(); err != nil {
			return err
		}
	}
	switch _, err := r.ReadByte(); {
	case err == nil:
		return errors.New("unexpected data after the last record")
	case !errors.Is(err, io.EOF):
		return err
	case d.file(max(want.Records, 0)) != want:
		return errChecksum
	}
	return nil
}

// sourceReader remembers a failure to read, such as an outage, which must not be reported as damage.
type sourceReader struct {
	io.Reader
	failure error
}

func (r *sourceReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		r.failure = err
	}
	return n, err
}

// readRecord grows buf as data arrives, so that a damaged length cannot cause a huge allocation.
func readRecord(r *bufio.Reader, buf *bytes.Buffer, m proto.Message) error {
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return err
	}
	if size > math.MaxInt32 {
		return fmt.Errorf("invalid length %d", size)
	}
	buf.Reset()
	if _, err := io.CopyN(buf, r, int64(size)); err != nil {
		return err
	}
	return proto.Unmarshal(buf.Bytes(), m)
}
