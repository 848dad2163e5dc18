package main

import "golang.org/x/sync/errgroup"

// lanes runs jobs in the background. The jobs of one lane run one at a time, in the order in which they were added.
// Only one goroutine may use it.
type lanes struct {
	jobs errgroup.Group
	last map[string]<-chan struct{} // by lane; closed when its latest job has ended
}

func (l *lanes) add(lane string, job func() error) {
	if l.last == nil {
		l.last = map[string]<-chan struct{}{}
	}
	previous := l.last[lane]
	ended := make(chan struct{})
	l.last[lane] = ended
	l.jobs.Go(func() error {
		defer close(ended)
		if previous != nil {
			<-previous
		}
		return job()
	})
}

// wait returns the first error once all jobs have ended.
func (l *lanes) wait() error { return l.jobs.Wait() }
