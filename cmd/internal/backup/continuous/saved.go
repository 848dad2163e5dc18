package continuous

import (
	"bufio"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/repository"
	"braid/raftstore/wal"
)

// savedSpool is the file in which a run leaves the updates that it could not store. The source may have compacted them
// by the next run. Their segments are encrypted as in the repository.
type savedSpool string

// logEnd identifies the last entry of a repository. Another run may reuse its position, but not its time.
type logEnd struct {
	Repository string
	Position   repository.Position
	Time       int64
}

func endOf(c *repository.Catalog) logEnd {
	end := logEnd{Repository: c.Repository}
	if l := c.Last(); l != nil {
		end = end.after(l.Tip)
	}
	return end
}

func (e logEnd) after(tip repository.Tip) logEnd {
	return logEnd{e.Repository, tip.Position, tip.Time.UnixNano()}
}

// savedUpdate is an update without its segment, and the end that it continues.
type savedUpdate struct {
	After  logEnd
	Update repository.Update
}

// savedRecord has its own checksum, so that a save that was cut short keeps its beginning.
type savedRecord struct {
	Head, Segment []byte // Head is a savedUpdate in JSON
	Sum           uint32
}

func (r *savedRecord) sum() uint32 {
	return crc32.Update(crc32.ChecksumIEEE(r.Head), crc32.IEEETable, r.Segment)
}

// save writes updates that continue end.
func (s savedSpool) save(end logEnd, updates iter.Seq2[repository.Update, error]) (err error) {
	f, err := openOwn(string(s), os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Sync(), f.Close(), wal.OS.SyncDir(filepath.Dir(string(s)))) }()
	err = f.Truncate(0)
	if err != nil {
		return err
	}
	out := gob.NewEncoder(f)
	for u, err := range updates {
		if err != nil {
			return err
		}
		r := savedRecord{Segment: u.Segment}
		// No checkpoint protects the objects of this full backup from a sweep. The next run takes another.
		u.Segment, u.Full = nil, nil
		r.Head, err = json.Marshal(savedUpdate{end, u})
		if err != nil {
			return err
		}
		r.Sum, end = r.sum(), end.after(u.Tip)
		err = out.Encode(r)
		if err != nil {
			return err
		}
	}
	return nil
}

// after yields the updates that continue end. Earlier ones were stored by a commit or a run that was interrupted.
func (s savedSpool) after(end logEnd) iter.Seq2[repository.Update, error] {
	return func(yield func(repository.Update, error) bool) {
		f, err := openOwn(string(s), os.O_RDONLY)
		if err != nil {
			yield(repository.Update{}, err)
			return
		}
		defer f.Close()
		in := gob.NewDecoder(bufio.NewReader(f))
		for {
			u, err := readSaved(in)
			switch {
			case errors.Is(err, io.EOF):
				return
			case err != nil:
				yield(repository.Update{}, fmt.Errorf("failed to read %s: %w", s, err))
				return
			case u.After == end:
				end = end.after(u.Update.Tip)
				if !yield(u.Update, nil) {
					return
				}
			}
		}
	}
}

func readSaved(in *gob.Decoder) (u savedUpdate, err error) {
	var r savedRecord
	err = in.Decode(&r)
	if err != nil {
		return u, err
	}
	if r.Sum != r.sum() {
		return u, errors.New("wrong checksum")
	}
	err = json.Unmarshal(r.Head, &u)
	u.Update.Segment = r.Segment
	return u, err
}

// continues reports whether the file has an update for a repository.
func (s savedSpool) continues(c *repository.Catalog) bool {
	for _, err := range s.after(endOf(c)) {
		return err == nil
	}
	return false
}

// saveSpool leaves what is not stored to the next run. The spool must have ended, and the uploader must be canceled. It
// does not wait for the uploader, which a destination that hangs may block.
func (s *service) saveSpool() error {
	s.uploading.Lock()
	defer s.uploading.Unlock()
	list, saved := s.uploading.updates, 0
	err := s.saved.save(s.uploading.after, func(yield func(repository.Update, error) bool) {
		for err := error(nil); !errors.Is(err, errRecorded); list, err = s.spool.Take(context.Background(), uploadBytes) {
			if err != nil {
				yield(repository.Update{}, err)
				return
			}
			for _, u := range list {
				saved += len(u.Segment)
				if !yield(u, nil) {
					return
				}
			}
		}
	})
	if err != nil {
		return fmt.Errorf("failed to save the changes that are not stored; the next run reads them from the source again, unless they are compacted: %w", err)
	}
	if saved == 0 {
		return os.Remove(string(s.saved))
	}
	s.Logger.Warn("saved the changes that are not stored; the next run stores them", zap.String("path", string(s.saved)), zap.Int("bytes", saved))
	return nil
}

// storeSaved commits what the last run has saved, and deletes the file.
func (s *service) storeSaved(ctx context.Context) error {
	var batch []repository.Update
	size, stored := 0, 0
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		err := s.writer.Append(ctx, batch)
		if err != nil {
			return err
		}
		s.remember()
		s.Logger.Info("stored changes that the last run had saved", zap.Int64("revision", int64(batch[len(batch)-1].Tip.Cursor.Revision)))
		batch, size, stored = nil, 0, stored+len(batch)
		return nil
	}
	for u, err := range s.saved.after(endOf(s.writer.Catalog())) {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			s.Logger.Warn("failed to read the rest of the saved changes; reading them from the source", zap.Error(err))
			break
		}
		batch, size = append(batch, u), size+len(u.Segment)
		if size >= uploadBytes {
			err := flush()
			if err != nil {
				return err
			}
		}
	}
	err := flush()
	if err != nil {
		return err
	}
	if stored == 0 {
		s.Logger.Warn("discarding saved changes that do not continue the repository", zap.String("path", string(s.saved)))
	}
	err = os.Remove(string(s.saved))
	if err != nil {
		s.Logger.Warn("failed to remove the saved changes", zap.Error(err))
	}
	return nil
}
