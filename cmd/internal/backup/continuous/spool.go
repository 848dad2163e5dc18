package continuous

import (
	"context"
	"errors"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/spool"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/pd/pdpb"
)

// errRecorded ends the spool.
var errRecorded = errors.New("no update follows")

// updateSpool holds updates until they are stored. Only their segments go to disk. A run that stops saves
// them. After a crash, the source has them.
type updateSpool struct {
	*spool.Queue[repository.Update]
}

func newSpool(o spool.Options) updateSpool {
	return updateSpool{spool.New(o, spool.Codec[repository.Update]{
		Size: func(u *repository.Update) int { return len(u.Segment) },
		Pack: func(list []repository.Update) (data []byte, kept []repository.Update) {
			for _, u := range list {
				data, u.Segment = pdpb.AppendBytes(data, u.Segment), nil
				kept = append(kept, u)
			}
			return data, kept
		},
		Unpack: func(data []byte, list []repository.Update) ([]repository.Update, error) {
			d := pdpb.NewDec(data)
			for i := range list {
				list[i].Segment = d.Bytes()
			}
			return list, d.Done()
		},
	})}
}

// freeBeyond returns the free space of the work directory, less a reserve.
func (s *service) freeBeyond(reserve int64) func() (uint64, error) {
	return func() (uint64, error) {
		status, err := diskspace.Assess(s.WorkDir)
		return uint64(max(status.Available-reserve, 0)), err
	}
}

// put never waits. An update that only advances the time joins the one before it.
func (s updateSpool) put(u repository.Update) {
	if len(u.Segment) > 0 || !s.Amend(func(last *repository.Update) { last.Tip = u.Tip }) {
		s.Add(u)
	}
}

// awaitRoom returns when the memory is within its limit. It reports why it has to wait.
func (s updateSpool) awaitRoom(ctx context.Context, warn func(string, error)) error {
	for err := s.MakeRoom(); err != nil; err = s.MakeRoom() {
		warn("failed to spool; the source is not read until the repository has caught up", err)
		if err := s.AwaitReader(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}
