package watchsvc

import (
	"testing"
	"testing/synctest"
)

func TestCrowdIsWokenAfterALoneStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, w := New(Options{}), newWaker()
		crowd, lone := make([]*Stream, 5*w.batch), h.NewStream()
		for i := range crowd {
			crowd[i] = h.NewStream()
		}
		woken := func(streams ...*Stream) (n int) {
			for _, s := range streams {
				select {
				case <-s.Ready():
					n++
				default:
				}
			}
			return n
		}
		wakeCrowd := func() {
			for _, s := range crowd {
				w.wake(s, len(crowd))
			}
		}
		wakeCrowd()
		wakeCrowd()
		if w.wake(lone, 1); woken(lone) != 1 || woken(crowd...) != 0 || len(w.streams) != len(crowd) {
			t.Fatal("only the lone stream should be awake, and each of the others queued once")
		}
		go w.run(t.Context().Done())
		for range 2 {
			if synctest.Wait(); woken(crowd...) != len(crowd) {
				t.Fatal("a stream was not woken")
			}
			wakeCrowd()
		}
	})
}
