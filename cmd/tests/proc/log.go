package proc

import (
	"os"
	"strings"
	"sync"
	"sync/atomic"
)

// ReadyLine is what braid and etcd log once clients are served.
const ReadyLine = "ready to serve client requests"

// logTailLines bounds what a node keeps in memory of its log; all of it is in the log file.
const logTailLines = 40

// output receives the log of one process.
type output struct {
	file  *os.File
	ready atomic.Bool // ReadyLine was seen

	mu   sync.Mutex
	tail []string // with their newlines; the last line may be incomplete
}

func (o *output) Write(b []byte) (int, error) {
	// The file is only for diagnosis; a full disk must not stop the test.
	_, _ = o.file.Write(b)
	o.mu.Lock()
	defer o.mu.Unlock()
	for line := range strings.Lines(string(b)) {
		if last := len(o.tail) - 1; last >= 0 && !strings.HasSuffix(o.tail[last], "\n") {
			line, o.tail = o.tail[last]+line, o.tail[:last]
		}
		if o.tail = append(o.tail, line); len(o.tail) > logTailLines {
			o.tail = o.tail[1:]
		}
		if strings.Contains(line, ReadyLine) {
			o.ready.Store(true)
		}
	}
	return len(b), nil
}

func (o *output) Close() error { return o.file.Close() }

// LogTail returns the last lines of the current run's output.
func (n *Node) LogTail() string {
	if n.run == nil {
		return ""
	}
	o := n.run.log
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.TrimSuffix(strings.Join(o.tail, ""), "\n")
}
